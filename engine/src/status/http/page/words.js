// The page's own address as a folder, so that it works below any path of a server or a proxy.
const HERE = location.origin + location.pathname.replace(/\/?$/, "/");

const UNKNOWN = "–";
const THOUSANDS = new Intl.NumberFormat("en");
const number = value => value == null ? UNKNOWN : THOUSANDS.format(value < 10 ? +value.toFixed(1) : Math.round(value));
const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? "" : "s"}`;
const clock = millis => new Date(millis).toLocaleTimeString("en-GB");
const nameOf = place => `${place.topic}-${place.partition}`;
const ownerOf = partition => partition?.member && `${partition.member.client_id} at ${partition.member.host}`;
const quoted = word => /^[\w.:\/-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

function time(seconds) {
  if (seconds == null) return UNKNOWN;
  if (seconds > 0 && seconds < 0.1) return `${number(seconds * 1000)} ms`;
  if (seconds < 90) return `${number(seconds)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${number(seconds / 3600)} h` : `${number(seconds / 86400)} days`;
}

const AFTER_LAST_ATTEMPT = {
  dead_letter: "the record becomes a dead letter, and its key is unblocked",
  skip: "the record is skipped, and its key is unblocked",
  hold: "the record is put on hold, and its key waits for you",
  stop: "the engine stops",
};

function nextAttempt({next_attempt_s: next, then, then_in_s: last}) {
  const soon = next == null ? "An attempt is running." : next > 0 ? `Next attempt in ${time(next)}.` : "The next attempt is due.";
  if (!then) return `${soon} It is retried until it succeeds.`;
  return `${soon} If the last one fails too${last ? `, in about ${time(last)}` : ""}, ${AFTER_LAST_ATTEMPT[then]}.`;
}

const keyOf = trouble => trouble.key == null ? "A key" : `Key “${trouble.key}”`;
const behindIt = trouble => `Waiting behind it: ${count(trouble.behind, "record")}.`;
const attempts = trouble => `Attempt ${trouble.attempt}${trouble.attempts ? ` of ${trouble.attempts}` : ""} has failed. ${behindIt(trouble)}`;

// Names a setting as the reader knows it: an option of the command, or a method of the library.
const setting = ({admin_api}, option, method) => admin_api == null ? method : option;

// Says why a blocked partition defers no key, with the setting's name as the reader knows it.
function notDeferred(trouble, status) {
  const reason = status.partitions.find(partition => nameOf(partition) === nameOf(trouble))?.not_deferred;
  return reason ? ` No key is deferred: ${reason.replace("`defer_keys`", setting(status, "--defer-keys", "Builder::defer_keys"))}.` : "";
}

// The sentence and the command for an operator's action. Only commands that lose nothing get a Copy button.
function action(status, text, path, method, isLossy = false) {
  if (status.admin_api == null) return {text: `${text} with ${method}, or with POST /${path} if the service has an AdminApi.`};
  if (!status.admin_api) return {text: `${text}. That takes the admin API, which --http-admin turns on.`};
  return {text: `${text}:`, command: `curl -X POST -H "Authorization: Bearer $(cat TOKENFILE)" ${quoted(HERE + path)}`, isLossy};
}

function recordActions({topic, partition, offset}, status) {
  const record = `${encodeURIComponent(topic)}/${partition}/${offset}`;
  const route = status.routes.find(route => route.topic === topic) ?? status.routes.find(route => route.topic == null);
  const target = route?.dead_letter_topic;
  const giveUp = target ? `Or move it to ${target}, so that its key continues` : "Or discard the record. There is no dead-letter topic, so no copy is kept if you give it up";
  return [
    action(status, "Fix the cause, then retry the record", `retry/${record}`, "Engine::retry_now"),
    action(status, giveUp, `give-up/${record}`, "Engine::give_up", !target),
  ];
}

// From this many keys with one error on, they share a card.
const MIN_SIMILAR = 3;

const similarKeys = (trouble, status, state) => trouble.similar >= MIN_SIMILAR && {
  title: `${number(trouble.similar)} keys are ${state} with the same error`,
  facts: `For example ${trouble.key == null ? "this record" : `key “${trouble.key}”`}. ${attempts(trouble)}`,
  actions: [action(status, "Fix their common cause, then retry all keys", "retry", "Engine::retry_all")],
};

// The sentences for each kind of trouble. `note` stands in the row of its partition.
const TROUBLES = {
  denied: () => ({
    title: "The cluster denies this member access",
    next: "The request is retried until access is granted. No restart is needed.",
    advice: "Grant the ACL, renew the credential or create the topic that the error names.",
  }),
  circuit_open: (trouble, status) => ({
    title: status.routes.some(route => route.topic === trouble.topic && route.circuit === "too_many_dead_letters")
      ? "Dead letters have reached their limit, so no more records start"
      : "Circuit breaker open: attempts fail, so no more records start",
    facts: `Waiting: ${count(trouble.behind, "record")}. They use no attempts meanwhile.`,
    next: `One record runs as a probe${trouble.next_attempt_s ? ` in ${time(trouble.next_attempt_s)}` : ""}. If it succeeds, the breaker closes.`,
    advice: "Check the service that the handler calls. If it works, only bad records are left: give up those that the log names.",
    actions: [action(status, "Once it works, you can probe at once", "probe", "Engine::probe_now")],
    note: "circuit breaker open",
    ...status.routes.some(route => route.topic === trouble.topic && route.all_rejected) && {
      title: "Every call is rejected as overloaded",
      next: "Single calls keep trying. The concurrency grows again when they succeed.",
      advice: "Raise the dependency's capacity or this client's quota. More members won't help. "
        + `If it only rejects these records, let them expire with ${setting(status, "--expire-after", "expire_after")}.`,
      note: "calls are rejected",
    },
  }),
  circuit_flaps: () => ({
    title: "A circuit breaker keeps opening",
    next: "Each time, records wait until a probe succeeds. This is listed until it has stayed closed for 90 s.",
    advice: "Check whether the dependency fails under the full load, and lower the concurrency if it does.",
    note: "circuit breaker flaps",
  }),
  dead_lettering: () => ({
    title: "Most records become dead letters",
    next: "They count as complete, and their keys continue without them.",
    advice: "Fix what the error names, such as an expired credential. Then send them again with keyway dead-letters replay.",
    note: "dead letters",
  }),
  dependency_unavailable: trouble => ({
    title: "Records wait for a dependency",
    facts: `Remaining: ${count(trouble.behind, "record")}. They use no attempts meanwhile.`,
    next: "They run again every second.",
    advice: "Fix what the error names. No restart is needed.",
    note: "a dependency is down",
  }),
  no_progress: (trouble, {members}) => ({
    title: "No record completes in any partition",
    facts: `Waiting: ${count(trouble.behind, "record")}. None is lost.`,
    next: "The members continue by themselves when the cause is gone.",
    advice: "Check the service that the handler calls. The page or the log of any member has the error. Don't skip records: they are probably not at fault.",
    note: "nothing completes",
    ...members === 0 && {
      next: "Nothing happens until a member joins.",
      advice: "Start the members, or find out from their logs why they exit. If an autoscaler stops this group, pass --scales-to-zero.",
    },
  }),
  unreadable: () => ({
    title: "A partition can't be read",
    next: "It is stalled at this offset. The other partitions continue.",
    advice: "Deploy a build that has the codec, or move the group past the damaged batch.",
    note: "can't be read",
  }),
  dead_letters_blocked: trouble => ({
    title: "Dead letters can't be written",
    facts: trouble.behind ? `Waiting: ${count(trouble.behind, "dead letter")}, and the keys behind them.` : "No dead letter waits yet.",
    next: trouble.behind ? "The writes are retried. No record is lost." : "A record that is given up will block its key.",
    advice: "Create the dead-letter topic, grant WRITE on it, or raise its max.message.bytes.",
  }),
  outputs_refused: () => ({
    title: "Outputs can't be written",
    next: "A record is not complete until its outputs are written.",
    advice: "Check that the topic exists, and that this member may write to it.",
  }),
  on_hold: (trouble, status) => ({
    title: `${keyOf(trouble)} is on hold`,
    facts: attempts(trouble),
    next: "The key stays blocked until you retry or skip the record, or the partition is reassigned.",
    actions: recordActions(trouble, status),
    note: "a key is on hold",
    ...similarKeys(trouble, status, "on hold"),
  }),
  records_deleted: () => ({
    title: "Records were deleted before they were processed",
    next: "They never run. This is listed for an hour.",
    advice: "Recover them from their source if you need them, and raise the topic's retention.",
    note: "records were deleted",
  }),
  retention_at_risk: trouble => ({
    title: trouble.error ? "Records exist only in this member's memory" : "Retention may delete unprocessed records",
    facts: `${trouble.error ? "Don't restart it." : "The oldest one has used half of the topic's retention or more."} Waiting: ${count(trouble.behind, "record")}.`,
    next: "Records that are deleted never run.",
    advice: trouble.error ? "Fix what blocks the record, or give it up to keep it as a dead letter."
      : "Fix what blocks or slows the records, raise the topic's retention, or move them with keyway group park.",
    note: "retention is near",
  }),
  crash_loop: trouble => ({
    title: "The process keeps crashing",
    facts: trouble.offset == null ? "The record that causes it is not known yet." : "It crashed while this record ran alone.",
    next: "Records start in waves, and those of a crashed wave alone. One that crashes the process alone three times is given up.",
    advice: "Keep restarting the member, and look for the cause in its last log lines.",
    note: "crash loop",
  }),
  crash_suspect: () => ({
    title: "A record may crash the dependency",
    next: "It runs apart from other suspects. If another outage begins with its call, that uses an attempt.",
    advice: "Check the dependency's log for this record, or give the record up.",
    note: "crash suspect",
  }),
  tenant_outage: (trouble, status) => ({
    title: `The circuit breaker of ${trouble.key == null ? "a tenant" : `tenant “${trouble.key}”`} is open`,
    facts: `Waiting: ${count(trouble.behind, "record")}. They use no attempts meanwhile.`,
    next: "Single records run as probes. If one succeeds, the breaker closes. Other tenants continue.",
    advice: "Check that tenant's service or credentials.",
    actions: [action(status, "Once it works, you can probe at once", "probe", "Engine::probe_now")],
  }),
  expiring: () => ({
    title: "Most records expire",
    next: "They count as complete, and the handler never sees them.",
    advice: "Check the consumer lag, and the clocks of the producers.",
    note: "records expire",
  }),
  order_conflict: () => ({
    title: "A key's records may run out of order",
    next: "Records with different values of the header run in parallel. This is listed for an hour.",
    advice: "Give all records of a key the same header, deletes included, or order by the key.",
    note: "a key is in two lanes",
  }),
  partitioner_mismatch: () => ({
    title: "Co-partitioned topics have different partitioners",
    next: "Effects can start before their causes. This is listed for an hour.",
    advice: "Give the producers of both topics the same partitioner.",
  }),
  rider_state_lost: () => ({
    title: "A rider state was lost",
    next: "The state does not match its offsets. This is listed for an hour.",
    advice: "Correct what depends on it, or reset the group to count again.",
  }),
  fold_offset_reset: () => ({
    title: "A fold's offset may have been reset",
    next: "The state lacks any records that were skipped. This is listed for an hour.",
    advice: "If an offset was moved forwards, fold again with a new stage name and a new changelog.",
  }),
  commit_too_large: () => ({
    title: "A commit lost its hole maps and riders",
    next: "If those partitions move before their next commit, records run again. This is listed for an hour.",
    advice: "Raise max.message.bytes of __consumer_offsets, or start more members.",
  }),
  database_restored: () => ({
    title: "The database may have lost writes",
    next: "Until you confirm, no receipt is pruned, and new records wait unless you have chosen otherwise.",
    advice: "Reset the group and confirm, or only confirm after a switchover without loss.",
  }),
  pruning_fails: () => ({
    title: "Receipts can't be pruned",
    next: "They accumulate in the database. Pruning is retried every second.",
    advice: "Fix the error, such as a missing grant.",
  }),
  members_differ: () => ({
    title: "The members of a causal group differ",
    next: "Effects can start before their causes until all members are alike.",
    advice: "Finish the rollout, or roll it back.",
  }),
  no_stamps: () => ({
    title: "No record has a stamp",
    next: "Effects can start before their causes until their senders stamp them.",
    advice: "Set stamp_outputs (--stamp-outputs) in the services that write effects to these topics.",
  }),
  metadata_not_stored: () => ({
    title: "The broker does not store commit metadata",
    next: "After a restart or rebalance, all records above the committed offset run again.",
    advice: "Use a broker that stores offset metadata, or make the handler idempotent.",
  }),
  map_full: (trouble, status) => ({
    title: "A hole map is full",
    facts: `Blocked by it: ${count(trouble.behind, "record")}.`,
    next: "Later records start when earlier ones are done.",
    advice: `Fix the oldest record, or give it up.${notDeferred(trouble, status)}`,
    note: "the hole map is full",
  }),
  unowned: () => ({
    title: "Partitions have no owner",
    next: "Under the classic protocol, the members start a rebalance, up to four times each.",
    advice: "If that does not help, check that all brokers list the partitions, and restart the members.",
  }),
  not_fetched: () => ({
    title: "Partitions can't be fetched",
    next: "Fetches are retried. Until one succeeds, their lag is unknown.",
    advice: "Check that they have a leader, and that this member can reach it.",
    note: "no leader responds",
  }),
  open_transaction: trouble => ({
    title: "A producer's transaction hangs",
    facts: `Hidden by it: ${count(trouble.behind, "record")}.`,
    next: "They are read when the transaction ends or times out.",
    advice: "Restart its producer, or find and abort it with kafka-transactions.sh.",
    note: "behind an open transaction",
  }),
  fetch_throttled: trouble => ({
    title: "A quota throttles fetches",
    facts: `Not fetched yet: ${count(trouble.behind, "record")}.`,
    next: "Records arrive at the rate of the quota.",
    advice: "Raise this client's consumer_byte_rate. Larger fetches don't help.",
    note: "throttled",
  }),
  catch_up_fails: trouble => ({
    title: "The records of deferred keys can't be read",
    facts: `Waiting: ${count(trouble.behind, "record")}.`,
    next: "The read is retried. Other keys continue.",
    advice: "Check that the brokers accept a second connection from this member.",
    note: "catch-up reads fail",
  }),
  waits_for_cause: trouble => ({
    title: "Records wait for this cause",
    facts: `Waiting: ${count(trouble.behind, "record")}.`,
    next: "They start when this record is done. If another member owns its partition, it must be committed too.",
    advice: "Find out why it does not complete: the page of the member that owns its partition says so.",
    note: "records wait for a cause here",
  }),
  waits_for_source: () => ({
    title: "A merge waits for this source",
    next: "The other sources continue when it does, so that timestamp order is kept.",
    advice: "Check that the upstream stage runs, and free any stuck key.",
    note: "a merge waits for it",
  }),
  falls_behind: (trouble, {waits}) => ({
    title: trouble.partitions.length === 1 ? "Consumer lag is growing in one partition" : `Consumer lag is growing in ${number(trouble.partitions.length)} partitions`,
    facts: `Remaining: ${count(trouble.behind, "record")}${trouble.growth_per_s > 0 ? `, and ${number(trouble.growth_per_s)} more each second` : ""}.`,
    next: "The backlog grows as long as records arrive faster than they complete.",
    advice: waits ? waits.find(wait => wait.due)?.remedy : "Open the page of a member: it shows what its records wait for.",
    note: "lag is growing",
  }),
  ack_overdue: () => ({
    title: "A record's acknowledgement is overdue",
    facts: "The ordered stream has waited for its Ack for twice stuck_after.",
    next: "Its partition's offset stands still, and the later records of its key fill the buffer.",
    advice: "Find the flush that holds its Ack, and give it a timeout. Restart this member to deliver the record again.",
    note: "an Ack is overdue",
  }),
  call_hangs: trouble => ({
    title: "A handler call is stuck",
    facts: behindIt(trouble),
    next: "Its key waits for as long as the call lasts.",
    advice: "Restart this member to run the record again, and give the handler a timeout.",
    note: "a call is stuck",
  }),
  // Without an attempt, its transaction keeps conflicting.
  key_fails: (trouble, status) => trouble.attempt == null ? {
    title: `${keyOf(trouble)} is stuck`,
    facts: behindIt(trouble) + notDeferred(trouble, status),
    next: "It is retried until it succeeds.",
    advice: "Shorten its transaction, or run it at READ COMMITTED.",
    note: "a key is stuck",
  } : ({
    title: `${keyOf(trouble)} is failing`,
    facts: attempts(trouble) + notDeferred(trouble, status),
    next: nextAttempt(trouble),
    actions: recordActions(trouble, status),
    note: "a key is failing",
    ...similarKeys(trouble, status, "failing"),
  }),
  commit_stands: (trouble, {partitions}) => ({
    title: "A committed offset is not advancing",
    facts: `Also remaining in this partition: ${count(trouble.behind, "record")}.`,
    next: "Kafka's lag grows until this record is done. Records that are done above it stay done.",
    advice: `Open the page or the log of ${ownerOf(partitions.find(partition => nameOf(partition) === nameOf(trouble))) ?? "its member"}: it has the error, and can retry the record.`,
    note: "the commit is not advancing",
  }),
};

const describe = (trouble, status) => TROUBLES[trouble.kind](trouble, status);
