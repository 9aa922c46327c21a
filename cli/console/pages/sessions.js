// The page that searches and closes sessions.

/** @import { Cluster } from "../cluster.js" */
/** @import { Session } from "../types.js" */
import { ask, changeButton, showError } from "../actions.js";
import { getFromNode, hasCode, LEADER, postToNode } from "../api.js";
import {
  badge,
  create,
  detail,
  facts,
  heading,
  notice,
  panel,
  searchField,
  short,
  soft,
  table,
} from "../elements.js";
import { bytes, count, dateAndTime, duration, exactDuration, plural } from "../format.js";
import { Intention } from "../intention.js";
import { update } from "../update.js";

const SHOWN_MAX = 100;
const PAGE_MAX = 1000;

/** @param {Session} session */
const capabilitiesOf = ({ capabilities }) => Object.entries(capabilities).map((pair) => pair.join("="));

/**
 * Reads pages until there are enough sessions with all the words, or until `isWanted` returns false.
 * @param {string} node
 * @param {string[]} words
 * @param {() => boolean} isWanted
 */
async function search(node, words, isWanted) {
  /** @param {Session} session */
  const matches = (session) => {
    const text = [session.id, session.live?.remote, ...capabilitiesOf(session)].join(" ").toLowerCase();
    return words.every((word) => text.includes(word));
  };
  /** @type {Session[]} */
  const found = [];
  let [after, pages] = ["", 0];
  do {
    const limit = words.length === 0 ? SHOWN_MAX + 1 : PAGE_MAX;
    const page = await getFromNode(node, `/v1/sessions?limit=${limit}${after}`);
    found.push(...page.sessions.filter(matches));
    after = page.next ? `&after=${page.next}` : "";
    pages += 1;
  } while (after && found.length <= SHOWN_MAX && isWanted());
  return { found, pages };
}

/**
 * @param {HTMLElement} main
 * @param {Cluster} cluster
 */
export function openSessions(main, cluster) {
  const [output, list, remark] = [create("div"), panel(), soft()];
  const field = searchField("Search ids, addresses and capabilities", () => {
    output.replaceChildren();
    load().catch((error) => showError(output, error));
  });
  const note = "A call over HTTP needs no session. Of the HTTP clients, only those with a stream are listed.";
  main.append(heading("Sessions", remark, field), output, list, create("p", { class: "soft" }, note));
  let searches = 0;
  /** A search that runs, or that needed many pages, is not repeated by the refresh. */
  let isRepeated = true;

  /** @param {Session} session */
  const close = async (session) => {
    output.replaceChildren();
    const about = facts({ Id: session.id, From: session.live?.remote, Capabilities: capabilities(session) });
    const text = create("p", {}, "Its client is told, and cannot continue it.");
    const name = session.id.slice(0, 8);
    const title = `Close session ${name}`;
    if (!(await ask(`${title}?`, "Close the session", about, text))) return;
    const send = () =>
      postToNode(LEADER, `/v1/sessions/${session.id}/close`).catch((error) => {
        // An earlier attempt may have closed it.
        if (!hasCode(error, "no-session")) throw error;
      });
    const onDone = () => {
      isRepeated = true;
      return notice("good", `Session ${name} has ended.`);
    };
    await new Intention({ title, send, onDone }).run(output);
    // The refresh reports a list that cannot be read. An error here would hide the result.
    await load().catch(() => {});
  };
  /** @param {Session} session */
  const closeButton = (session) => changeButton(cluster, "Close", output, () => close(session));
  /** @param {Session[]} sessions */
  const view = (sessions) =>
    table(
      [
        { title: "Session", value: ({ id }) => short(id) },
        { title: "Capabilities", value: capabilities, style: "wide" },
        { title: "Connection", value: connection },
        { title: "Created", value: created },
        { title: "Commands", value: commands, style: "number" },
        { title: "Open requests", value: (session) => count(session["pending-requests"]), style: "number" },
        { title: "", value: closeButton, style: "actions" },
      ],
      sessions,
      field.value.trim() ? "No session matches." : "No client has a session.",
      ({ id }) => id,
    );
  const load = async () => {
    searches += 1;
    const [number, words] = [searches, field.value.toLowerCase().split(/\s+/).filter(Boolean)];
    const isWanted = () => number === searches && main.isConnected;
    const node = cluster.readerId();
    isRepeated = false;
    const { found, pages } = await search(node, words, isWanted).catch((error) => {
      isRepeated = true;
      throw error;
    });
    if (!isWanted()) return;
    isRepeated = pages === 1;
    update(list, view(found.slice(0, SHOWN_MAX)));
    update(
      remark,
      found.length > SHOWN_MAX ? `the first ${SHOWN_MAX}` : plural(found.length, "session"),
      !isRepeated && ", at the time of the search",
      node !== LEADER && `, as node ${node} last knew them`,
    );
  };
  return async () => {
    if (isRepeated) await load();
  };
}

/** @param {Session} session */
function capabilities(session) {
  const tags = capabilitiesOf(session).map((text) => create("code", { class: "tag" }, text));
  return tags.length > 0 ? tags : soft("none");
}

/** @param {Session} session */
function connection({ live, generation }) {
  // Only the leader knows the connections.
  if (!live) return soft("unknown");
  const expiry = detail(`expires in ${duration(live["expires-in-ms"] / 1000)}`);
  if (!live.remote) return [badge("warning", "not connected"), expiry];
  return [live.remote, detail(`generation ${count(generation)}`)];
}

/** @param {Session} session */
const created = (session) => [
  dateAndTime(session["created-at"]),
  detail(`timeout ${exactDuration(session["timeout-ms"])}`),
];

/** @param {Session} session */
const commands = (session) => [
  count(session["last-executed"]),
  detail(`${bytes(session["cached-bytes"])} cached`),
];
