// Spreads queries over the nodes of a cluster, where that is quicker. `spreading.py` has the same rule.
//
// Every node runs linearizable queries, so the choice of the node cannot change an answer. Commands, streams,
// retries and lone queries go to the *home node*, `link.node`, to which the client is already connected.
//
// Once queries have queued there, each further query goes to the node that should answer it soonest, judging
// by the node's recent pace and its unanswered queries. A query that leaves the home node is *diverted*.
// A node that gets no queries, because it is unknown, slow or has failed, gets a single *trial* query from
// time to time.
//
// A diverted query cannot fail because of its node. After an error or a short silence, the queue sends it to
// the home node, and that does not count as a retry (`batching.ts`).

/** Smaller gains are not worth splitting a batch, in milliseconds. */
const SPREADING_GAIN_MIN = 10;
/** Time for which queries are spread after they have queued at the home node, in milliseconds. */
const SPREADING_TIME = 10_000;
/** A node's next trial comes after this multiple of its last response time, so slow nodes delay few queries. */
const TRIAL_INTERVAL_FACTOR = 50;
/** Limit for that interval, and the interval after a failure, in milliseconds. */
const TRIAL_INTERVAL_MAX = 10_000;
/** Milliseconds that a diverted query waits, on top of twice the expected time at the home node. */
const DIVERTED_PATIENCE = 250;

/** The load and the speed of one node. */
class BalancedNode {
  /** Number of unanswered queries. */
  queries = 0;
  openRequests = 0;
  /** Milliseconds for each unanswered query. Infinite until the first answer, and after a failure. */
  pace = Infinity;
  nextTrialAt = 0;

  /** Returns the expected response time of a query that follows `planned` unsent ones, in milliseconds. */
  expectedTime(planned: number): number {
    return this.pace * (this.queries + planned + 1);
  }
}

/** The queries that a node gets in one flush. */
interface QueryShare {
  readonly node: BalancedNode;
  /** Distance from the home node in the list of URLs. */
  readonly offset: number;
  count: number;
}

class QueryBalancer {
  private readonly nodes: BalancedNode[];
  /** The shortest response time so far. It approximates a round trip, which spreading cannot shorten. */
  private quickest = Infinity;
  private spreadsUntil = 0;

  constructor(urls: readonly string[]) {
    this.nodes = urls.map(() => new BalancedNode());
  }

  get isSpreading(): boolean {
    return Date.now() < this.spreadsUntil;
  }

  nodeAt(node: number): BalancedNode {
    return this.nodes[node % this.nodes.length] as BalancedNode;
  }

  /**
   * Divides `count` queries among the nodes. The first share is that of the node `home`, and has at least
   * `staying` of them.
   */
  divide(home: number, count: number, staying: number): QueryShare[] {
    const now = Date.now();
    const shares = this.nodes.map((_, offset) => {
      return { node: this.nodeAt(home + offset), offset, count: offset === 0 ? staying : 0 };
    });
    const timeAt = (share: QueryShare) => {
      const isIdle = share.node.queries + share.count === 0;
      const getsOneAnyway = isIdle && (share.offset === 0 || now >= share.node.nextTrialAt);
      return getsOneAnyway ? 0 : share.node.expectedTime(share.count);
    };
    let chosen = shares[0] as QueryShare;
    for (let planned = staying; planned < count; planned += 1) {
      const best = shares.reduce((best, share) => (timeAt(share) < timeAt(best) ? share : best));
      // If both times are infinite, `best` is the home node, and this holds too.
      if (timeAt(chosen) >= timeAt(best) + SPREADING_GAIN_MIN) chosen = best;
      chosen.count += 1;
    }
    return shares;
  }

  /** Notes the response time of a query, which was sent when its node had `load` unanswered ones. */
  noteResponseTime(milliseconds: number, load: number, isDiverted: boolean): void {
    this.quickest = Math.min(this.quickest, milliseconds);
    const hasQueued = load > 1 && milliseconds > 2 * this.quickest + SPREADING_GAIN_MIN;
    if (hasQueued && !isDiverted) this.spreadsUntil = Date.now() + SPREADING_TIME;
  }
}

/** The balancer's record of one request with queries. */
class QueryTrip {
  readonly isDiverted: boolean;
  /** Milliseconds of silence after which diverted queries go to the home node. */
  readonly patience: number = Infinity;
  private readonly balancer: QueryBalancer;
  private readonly node: BalancedNode;
  /** The node's unanswered queries when this request was sent, including its own. */
  private readonly load: number;
  private unanswered: number;

  /** `deadline` is the earliest deadline of the request's `count` queries. */
  constructor(
    balancer: QueryBalancer,
    { home, node, count, deadline }: Record<"home" | "node" | "count" | "deadline", number>,
  ) {
    this.balancer = balancer;
    this.node = balancer.nodeAt(node);
    this.isDiverted = node !== home;
    if (this.isDiverted) {
      const patience = DIVERTED_PATIENCE + 2 * balancer.nodeAt(home).expectedTime(0);
      // Leave the home node at least half of the time.
      this.patience = Math.min(patience, (deadline - Date.now()) / 2);
    }
    this.unanswered = count;
    this.node.queries += count;
    this.node.openRequests += 1;
    this.load = this.node.queries;
  }

  /** Notes an answer, or a refusal by the module. It may come after `end`. */
  noteAnswer(milliseconds: number): void {
    const { node, load } = this;
    if (this.unanswered > 0) {
      this.unanswered -= 1;
      node.queries -= 1;
    }
    // The clock may have been set back.
    if (milliseconds < 0) return;
    // This moving average covers about as many answers as the node has queries at once.
    const pace = milliseconds / load;
    node.pace = node.pace === Infinity ? pace : node.pace + (pace - node.pace) / load;
    const interval = Math.min(TRIAL_INTERVAL_FACTOR * milliseconds, TRIAL_INTERVAL_MAX);
    node.nextTrialAt = Date.now() + interval;
    this.balancer.noteResponseTime(milliseconds, load, this.isDiverted);
  }

  /**
   * Notes that the request is no longer open. Any missing answer counts as a failure of the node, even that
   * of a cancelled query: a program may cancel its queries before a silence becomes apparent.
   */
  end(): void {
    const { node } = this;
    node.openRequests -= 1;
    if (this.unanswered === 0) return;
    node.queries -= this.unanswered;
    this.unanswered = 0;
    node.pace = Infinity;
    node.nextTrialAt = Date.now() + TRIAL_INTERVAL_MAX;
  }
}

export { QueryBalancer, QueryTrip };
