// The pages. Each one fills an element when it opens, and returns a function that refreshes it.

import { callModule, getFromNode, postToNode } from "/api.js";
import { chart, count, create, duration, fields, short, table } from "/elements.js";
import { fillForm } from "/form.js";

const LOG_LINES = 500;
/** Time for the nodes to compile a module. */
const COMPILE_MS = 5 * 60 * 1000;

/** Returns the id of the leader, or fails. */
function leaderOf(cluster) {
  if (cluster.leader === null) throw new Error("the cluster has no leader at the moment");
  return cluster.leader;
}

/** Creates a button that cannot be pressed again while its work runs. Errors appear in `output`. */
function button(title, output, work, properties = {}) {
  const run = async ({ target }) => {
    target.disabled = true;
    try {
      await work();
    } catch (error) {
      output.replaceChildren(create("p", { class: "problem", role: "alert" }, error.message));
    }
    target.disabled = false;
  };
  return create("button", { type: "button", onclick: run, ...properties }, title);
}

function openCluster(main, cluster) {
  const cards = create("section", { class: "cards", "aria-label": "Load" });
  const nodes = create("div", { class: "panel" });
  main.append(cards, create("h2", {}, "Nodes"), nodes);
  const latency = (milliseconds) => (milliseconds === null ? "–" : `${milliseconds.toPrecision(2)} ms`);
  const card = (title, kind) => {
    const recent = (cluster.leader === null ? [] : cluster.load.measurements).map((measurement) => measurement[kind]);
    const { rate, median, high } = recent.at(-1) ?? { rate: 0, median: null, high: null };
    const rates = create("div", { class: "card" },
      create("p", {}, `${title} per second`, create("strong", {}, count(rate))),
      chart(recent.map((measurement) => measurement.rate)));
    const latencies = create("div", { class: "card" },
      create("p", {}, `Latency of ${title.toLowerCase()}`, create("strong", {}, latency(median)),
        `99 % below ${latency(high)}`),
      chart(recent.map((measurement) => measurement.median)));
    return [rates, latencies];
  };
  const committed = () => Math.max(0, ...cluster.nodes.map((node) => Number(node.status?.["committed-index"] ?? 0)));
  const note = ({ problems }) => {
    if (problems.length > 0) return create("span", { class: "bad" }, problems.join("; "));
    // A node of an older release does not notice that the cluster is down.
    return cluster.leader === null
      ? create("span", { class: "bad" }, "no leader")
      : create("span", { class: "good" }, "no problem");
  };
  const columns = [
    { title: "Node", value: ({ id }) => id },
    { title: "Role", value: ({ status }) => status?.role ?? "unknown" },
    { title: "Applied", value: ({ status }) => status && count(status["applied-index"]), number: true },
    { title: "Behind", value: ({ status }) => status && count(committed() - status["applied-index"]), number: true },
    { title: "Module", value: ({ status }) => status?.module && `${status.module.name} ${status.module.version}` },
    { title: "Version", value: ({ status }) => status?.version },
    { title: "Runs for", value: ({ status }) => status && duration(status["uptime-seconds"]) },
    { title: "State", value: note, wide: true },
  ];
  return () => {
    cards.replaceChildren(...card("Commands", "command"), ...card("Queries", "query"));
    nodes.replaceChildren(table(columns, cluster.nodes, "No node answers."));
  };
}

function openModules(main, cluster) {
  const history = create("div", { class: "panel" });
  const output = create("div", { class: "panel", "aria-live": "polite" });
  const file = create("input", { type: "file", accept: ".wasm", id: "file" });
  const getOverview = () => getFromNode(leaderOf(cluster), "/v1/modules");
  const show = (...children) => output.replaceChildren(...children);
  const chosen = () => {
    if (!file.files[0]) throw new Error("choose a file first");
    return file.files[0];
  };
  /** Repeats a request until all nodes have compiled the module. It fails if `expected` was replaced. */
  const whenCompiled = async (hash, action, expected) => {
    const end = performance.now() + COMPILE_MS;
    for (;;) {
      try {
        return await postToNode(leaderOf(cluster), `/v1/modules/${hash}/${action}`, { expected, "wait-ms": 1000 });
      } catch (error) {
        if (error.code !== "module-not-ready" || performance.now() > end) throw error;
        show(create("p", { class: "empty" }, error.message));
      }
    }
  };
  /** Asks before it activates a module that breaks clients, or that cannot read the data. */
  const activate = async (hash, expected) => {
    const { changes, data } = await whenCompiled(hash, "check", expected).catch((error) => {
      if (error.code !== "not-found") throw error;
      return { changes: [], data: { error: "the leader is too old for this check" } };
    });
    const problems = changes.filter(({ impact }) => impact === "breaks").map(({ place, text }) => `Clients: ${place} ${text}`);
    if (data?.error) problems.push(`Data: ${data.error}`);
    if (problems.length > 0 && !confirm(`${problems.join("\n")}\n\nActivate the module anyway?`)) {
      return show(create("p", { class: "empty" }, "Nothing was changed."));
    }
    return show(fields(await whenCompiled(hash, "activate", expected)));
  };
  const tryOut = async () => {
    const code = chosen();
    show(create("p", { class: "empty" }, "The leader runs recent commands with this module, on a copy of the data."));
    show(fields(await postToNode(leaderOf(cluster), "/v1/modules/dry-run", code)));
  };
  const deploy = async () => {
    const code = chosen();
    const { active } = await getOverview();
    show(create("p", { class: "empty" }, "The nodes receive the module."));
    const uploaded = await postToNode(leaderOf(cluster), "/v1/modules", code);
    if (confirm(`Replace the active module with ${uploaded.name} ${uploaded.version}?`)) {
      await activate(uploaded.hash, active);
    } else {
      show(create("p", { class: "empty" }, "Nothing was changed."));
    }
  };
  const rollBack = async () => {
    const { active, migration, previous } = await getOverview();
    // During a migration, activating the active module aborts the migration.
    const hash = migration ? active : previous;
    if (!hash) throw new Error("no other module was active before");
    if (confirm("Activate the previous module?")) await activate(hash, active);
  };
  main.append(
    create("h2", {}, "New version"),
    create("div", { class: "panel padded" },
      create("div", { class: "buttons" },
        create("label", { for: "file" }, "Module "), file,
        button("Try it out", output, tryOut),
        button("Deploy", output, deploy, { class: "main" }),
        button("Roll back", output, rollBack))),
    output,
    create("h2", {}, "History"),
    history,
  );
  const columns = [
    { title: "Module", value: ({ name, version }) => `${name} ${version}` },
    { title: "Hash", value: ({ hash }) => short(hash) },
    { title: "Active since", value: ({ time }) => new Date(time).toLocaleString() },
    { title: "Log entry", value: ({ index }) => count(index), number: true },
    { title: "", value: ({ isActive }) => (isActive ? "active" : ""), wide: true },
  ];
  return async () => {
    const activations = (await getOverview()).history.toReversed();
    const rows = activations.map((activation, index) => ({ ...activation, isActive: index === 0 }));
    history.replaceChildren(table(columns, rows, "No module was active yet."));
  };
}

function openSessions(main, cluster) {
  const output = create("div");
  const list = create("div", { class: "panel" });
  const more = create("p", { class: "soft" });
  main.append(create("h2", {}, "Sessions"), output, list, more);
  const close = (id) => async () => {
    if (!confirm("Close this session? Its client is told, and cannot continue it.")) return;
    await postToNode(leaderOf(cluster), `/v1/sessions/${id}/close`);
    output.replaceChildren();
  };
  const columns = [
    { title: "Session", value: ({ id }) => short(id) },
    { title: "Client", value: ({ capabilities }) => capabilities["quorate.client"] ?? "" },
    { title: "Connected from", value: ({ live }) => live?.remote ?? create("span", { class: "soft" }, "not connected") },
    { title: "Created", value: (session) => new Date(session["created-at"]).toLocaleString() },
    { title: "Commands", value: (session) => count(session["last-executed"]), number: true },
    { title: "Open requests", value: (session) => count(session["pending-requests"]), number: true },
    { title: "", value: ({ id }) => button("Close", output, close(id)) },
  ];
  return async () => {
    const page = await getFromNode(leaderOf(cluster), "/v1/sessions?limit=100");
    // A button that has the focus would lose it.
    if (list.contains(document.activeElement)) return;
    list.replaceChildren(table(columns, page.sessions, "No client has a session."));
    more.textContent = page.next ? "Only the first 100 are shown. `quorate session list` shows all." : "";
  };
}

function openLogs(main, cluster) {
  const list = create("div", { class: "panel" });
  main.append(create("h2", {}, "What the module logged, on all nodes"), list);
  const next = new Map();
  let lines = [];
  const text = (line) => {
    if (line.kind === "trap") return `trapped in ${line.export}: ${line.text}\n${(line.backtrace ?? []).join("\n")}`;
    return line.kind === "dropped" ? `${line.text} lines were dropped` : line.text;
  };
  const isFailure = ({ kind, level }) => kind === "trap" || kind === "panic" || level === "error";
  const columns = [
    { title: "Time", value: ({ time }) => new Date(time).toLocaleTimeString() },
    { title: "Node", value: ({ node }) => node },
    {
      title: "Kind",
      value: (line) => create("span", { class: isFailure(line) ? "bad" : "soft" }, line.level ?? line.kind),
    },
    { title: "Text", value: (line) => create("code", {}, text(line)), wide: true },
  ];
  return async () => {
    const ask = async ({ id }) => {
      const page = await getFromNode(id, `/v1/modules/log?after=${next.get(id) ?? 0}`).catch(() => null);
      if (page) next.set(id, page.next);
      return (page?.lines ?? []).map((line) => ({ ...line, node: id }));
    };
    const added = (await Promise.all(cluster.nodes.map(ask))).flat();
    lines = lines.concat(added).sort((a, b) => b.time.localeCompare(a.time)).slice(0, LOG_LINES);
    list.replaceChildren(table(columns, lines, "Nothing yet."));
  };
}

function openCall(main, cluster) {
  const form = create("div", { class: "form" });
  let schema = null;
  const output = create("div", { class: "panel", "aria-live": "polite" });
  const payload = create("textarea", { id: "payload", spellcheck: "false" }, '{"get":{"key":"a"}}');
  const kind = (value, title, checked) =>
    create("label", {}, create("input", { type: "radio", name: "kind", value, checked, onchange: fill }), ` ${title}`);
  const selected = () => main.querySelector("[name=kind]:checked").value;
  // Without a schema, there is only the field for JSON.
  const fill = () => schema && fillForm(form, schema, selected(), (json) => (payload.value = json));
  const run = async () => {
    const { answer, index } = await callModule(selected(), payload.value);
    const command = selected() === "command" ? "call" : "query";
    const quoted = payload.value.replaceAll("'", "'\\''");
    output.replaceChildren(
      create("pre", {}, answer),
      create("pre", { class: "soft" }, `log entry ${index}\nin a shell: quorate ${command} '${quoted}'`),
    );
  };
  main.append(
    create("h2", {}, "Send a command or a query to the module"),
    create("form", { class: "panel padded" },
      create("fieldset", {}, kind("query", "Query", true), kind("command", "Command, which may change data", false)),
      form,
      create("label", { for: "payload" }, "JSON", payload),
      create("div", { class: "buttons" }, button("Send", output, run, { class: "main" }))),
    output,
  );
  return async () => {
    if (schema || cluster.leader === null) return;
    schema = await getFromNode(cluster.leader, "/v1/modules/active/schema").catch(() => null);
    fill();
  };
}

export const pages = [
  { name: "cluster", title: "Cluster", open: openCluster },
  { name: "modules", title: "Modules", open: openModules },
  { name: "sessions", title: "Sessions", open: openSessions },
  { name: "logs", title: "Logs", open: openLogs },
  { name: "call", title: "Call", open: openCall },
];
