// The statements that the preload itself runs in an actor's database.

/** The beginnings of the keys of receipts. The id follows. */
export const SCHEDULE = "clinch.schedule.";
export const MESSAGE = "clinch.message.";
/** That of a recurring schedule has when its firing was due, when the next one is, and when it has begun. */
export const FIRING = "clinch.firing.";
const FIRING_OF_OLD = `(SELECT CAST(value AS TEXT) FROM _rivet_meta WHERE key = '${FIRING}' || old.event_id)`;
/** The beginning of the key with the failed attempts of work that is tried again. The key of its receipt follows. */
export const TRIES = "clinch.tries.";
/** The beginnings of the keys of failed work: until the node has it, and if it is too large for the node. */
export const FAILED = "clinch.failed.";
export const LARGE = "clinch.large.";
/** The key of the text with which the node shows that it has failed work of this actor. */
export const SECRET = "clinch.secret";
/** The action that the preload adds to each actor. */
export const OWN_ACTION = "clinch.retry";
/** The id of a dummy schedule, and the queue of a dummy message. */
export const POKE = "clinch.poke";
/** The beginning of the key that has the time at which a postponed schedule was first due. Its id and action follow. */
const POSTPONED = "clinch.postponed.";
const POSTPONED_KEY = `'${POSTPONED}' || old.event_id || ' ' || old.action`;
/** The beginning of a key for each time that a recurring schedule has fired without its action, until RivetKit deletes it. The value is its id. */
const FIRED = "clinch.fired.";
const FIRED_KEY = `(SELECT key FROM _rivet_meta WHERE key GLOB '${FIRED}*' AND value = CAST(old.event_id AS BLOB))`;
const FIRST_DUE = `(SELECT CAST(value AS INTEGER) FROM _rivet_meta WHERE key = ${POSTPONED_KEY})`;

/** @type {(actions: string[]) => string} A trigger cannot have parameters. */
const isKnown = (actions) => `old.action IN (${actions.map((name) => `'${name.replaceAll("'", "''")}'`)})`;

const ADD_SCHEDULE = "INTO _rivet_schedule_events (event_id, trigger_at, action, args, kind, max_history)";
/** @type {(keys: string) => string} */
const receipts = (keys) => `(SELECT CAST(value AS TEXT) AS r FROM _rivet_meta WHERE key ${keys})`;
/** @type {(keys: string, at: string) => string} */
const restoreSchedules = (keys, at) => `INSERT OR IGNORE ${ADD_SCHEDULE} SELECT r ->> 0, ${at}, r ->> 2, unhex(r ->> 3), 0, 0 FROM ${receipts(keys)}`;
/** @type {(keys: string) => string} */
const restoreMessages = (keys) => `INSERT OR IGNORE INTO _rivet_queue (id, created_at, name, body) SELECT r ->> 0, r ->> 1, r ->> 2, unhex(r ->> 3) FROM ${receipts(keys)}`;

export const SQL = {
  // One page changes. The value must be new, or SQLite has nothing to commit.
  fence: "INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES ('clinch.call', randomblob(8))",
  // When a handle of the database's file is closed, RivetKit 3 sends the commits that it has deferred, and defers no more.
  /** @param {string} actorId */
  sendDeferred: (actorId) => `ATTACH '${actorId}' AS clinch_start; DETACH clinch_start`,
  saveHistory: "INSERT INTO _rivet_wf_kv (key, value) VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET value = excluded.value",
  saveState: "INSERT INTO _rivet_actor_state (id, state) VALUES (1, ?) ON CONFLICT (id) DO UPDATE SET state = excluded.state",
  // Kind 0 fires once. Deleting one that is not due in a second is a cancellation.
  keepSchedules: `
    CREATE TEMP TRIGGER IF NOT EXISTS clinch_schedules AFTER DELETE ON main._rivet_schedule_events
    WHEN old.kind = 0 AND old.trigger_at <= (unixepoch() + 2) * 1000 BEGIN
      INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES ('${SCHEDULE}' || old.event_id,
        CAST(json_array(old.event_id, old.trigger_at, old.action, hex(old.args)) AS BLOB));
    END`,
  // A firing that is due at the time in the receipt is a retry or a rerun, after which the schedule keeps its pace.
  keepFirings: `
    CREATE TEMP TRIGGER IF NOT EXISTS clinch_firings AFTER UPDATE OF last_started_at ON main._rivet_schedule_events
    WHEN new.last_started_at != ifnull(old.last_started_at, 0) BEGIN
      UPDATE _rivet_schedule_events SET trigger_at = ${FIRING_OF_OLD} ->> 1
      WHERE event_id = old.event_id AND ${FIRING_OF_OLD} ->> 0 = old.trigger_at AND ${FIRING_OF_OLD} ->> 1 > new.last_started_at;
      INSERT OR REPLACE INTO _rivet_meta (key, value)
      SELECT '${FIRING}' || event_id, CAST(json_array(old.trigger_at, trigger_at, last_started_at) AS BLOB) FROM _rivet_schedule_events WHERE event_id = old.event_id;
    END`,
  forgetDeletedFirings: `
    CREATE TEMP TRIGGER IF NOT EXISTS clinch_deleted AFTER DELETE ON main._rivet_schedule_events WHEN old.kind != 0 BEGIN
      DELETE FROM _rivet_meta WHERE key = '${FIRING}' || old.event_id;
    END`,
  keepMessages: `
    CREATE TEMP TRIGGER IF NOT EXISTS clinch_messages AFTER DELETE ON main._rivet_queue WHEN old.name != '${POKE}' BEGIN
      INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES ('${MESSAGE}' || old.id,
        CAST(json_array(old.id, old.created_at, old.name, hex(old.body)) AS BLOB));
    END`,
  // RivetKit deletes a schedule that fires without its action. This puts it back, later by half of its delay so far: from 5 s to a day.
  // A recurring one that is late can fire again before the first deletion, and is then deleted twice.
  /** @param {string[]} actions */
  postponeSchedules: (actions) => [
    `CREATE TEMP TRIGGER IF NOT EXISTS clinch_fired AFTER UPDATE OF last_started_at ON main._rivet_schedule_events
    WHEN NOT ${isKnown(actions)} BEGIN
      INSERT INTO _rivet_meta (key, value) VALUES ('${FIRED}' || hex(randomblob(8)), CAST(old.event_id AS BLOB));
    END`,
    `CREATE TEMP TRIGGER IF NOT EXISTS clinch_postponed AFTER DELETE ON main._rivet_schedule_events
    WHEN NOT ${isKnown(actions)} AND iif(old.kind = 0, old.trigger_at <= (unixepoch() + 2) * 1000, ${FIRED_KEY} NOT NULL) BEGIN
      DELETE FROM _rivet_meta WHERE key = ${FIRED_KEY};
      INSERT OR IGNORE INTO _rivet_meta (key, value) VALUES (${POSTPONED_KEY}, CAST(ifnull(old.last_started_at, old.trigger_at) AS BLOB));
      INSERT INTO _rivet_schedule_events (event_id, trigger_at, action, args, kind, cron_expression, timezone, interval_ms, max_history)
      VALUES (old.event_id, max(old.trigger_at, unixepoch() * 1000 + min(max((unixepoch() * 1000 - ${FIRST_DUE}) / 2, 5000), 86400000)),
        old.action, old.args, old.kind, old.cron_expression, old.timezone, old.interval_ms, old.max_history);
    END`,
  ],
  /** @param {string[]} actions */
  resumeSchedules: (actions) => [
    `UPDATE _rivet_schedule_events AS old SET trigger_at = ${FIRST_DUE}
      WHERE EXISTS (SELECT 1 FROM _rivet_meta WHERE key GLOB '${POSTPONED}*') AND ${isKnown(actions)} AND ${FIRST_DUE} NOT NULL`,
    `DELETE FROM _rivet_meta WHERE key GLOB '${POSTPONED}*'
      AND key NOT IN (SELECT ${POSTPONED_KEY} FROM _rivet_schedule_events AS old WHERE NOT ${isKnown(actions)})`,
  ],
  restoreSchedules: restoreSchedules(`GLOB '${SCHEDULE}*'`, "r ->> 1"),
  restoreMessages: restoreMessages(`GLOB '${MESSAGE}*'`),
  // An older preload may have fired it since, and left the receipt.
  restoreFirings: `
    UPDATE _rivet_schedule_events AS old SET trigger_at = ${FIRING_OF_OLD} ->> 0
    WHERE event_id IN (SELECT substr(key, ${FIRING.length + 1}) FROM _rivet_meta WHERE key GLOB '${FIRING}*')
      AND last_started_at = ${FIRING_OF_OLD} ->> 2 AND trigger_at > ${FIRING_OF_OLD} ->> 0`,
  forgetDummySchedule: `DELETE FROM _rivet_schedule_events WHERE event_id = '${POKE}'`,
  forgetDummyMessage: `DELETE FROM _rivet_queue WHERE id = 0 AND name = '${POKE}'`,
  forgetOldTries: `
    DELETE FROM _rivet_meta WHERE key GLOB '${TRIES}*' AND substr(key, ${TRIES.length + 1}) NOT IN (
      SELECT iif(kind = 0, '${SCHEDULE}', '${FIRING}') || event_id FROM _rivet_schedule_events UNION ALL SELECT '${MESSAGE}' || id FROM _rivet_queue)`,
  loadWork: `
    SELECT key, CAST(value AS TEXT) FROM _rivet_meta WHERE key GLOB '${TRIES}*' OR key = '${SECRET}'
    UNION ALL SELECT '${FAILED}', '' WHERE EXISTS (SELECT 1 FROM _rivet_meta WHERE key GLOB '${FAILED}*')`,

  // Both take a receipt, and return the action or queue, its data, whether it is still in the queue, and the next firing.
  findWork: `
    SELECT r ->> 2, r ->> 3, 0, NULL FROM ${receipts("= ?1")}
    UNION ALL SELECT name, hex(body), 1, NULL FROM _rivet_queue WHERE ?1 GLOB '${MESSAGE}*' AND id = CAST(substr(?1, ${MESSAGE.length + 1}) AS INTEGER)`,
  findFiring: `SELECT action, hex(args), 0, trigger_at FROM _rivet_schedule_events, ${receipts("= ?1")} WHERE event_id = substr(?1, ${FIRING.length + 1})`,
  restoreSchedule: restoreSchedules("= ?1", "?2"),
  restoreMessage: restoreMessages("= ?1"),
  // Both take a receipt, the time of its retry, and that of the next firing.
  advanceFiring: `UPDATE _rivet_schedule_events SET trigger_at = ?2 WHERE event_id = substr(?1, ${FIRING.length + 1}) AND trigger_at = ?3`,
  noteAdvance: "UPDATE _rivet_meta SET value = CAST(json_set(CAST(value AS TEXT), '$[0]', ?2, '$[1]', ?3) AS BLOB) WHERE key = ?1",
  deleteMessage: "DELETE FROM _rivet_queue WHERE id = CAST(? AS INTEGER)",
  anyMessage: "SELECT 1 FROM _rivet_queue LIMIT 1",
  // Both take lists in JSON. The first has names, where none stands for all, and the ids to leave out.
  anyMessageIn: "SELECT 1 FROM _rivet_queue WHERE (?1 = '[]' OR name IN (SELECT value FROM json_each(?1))) AND id NOT IN (SELECT value FROM json_each(?2)) LIMIT 1",
  findMessages: "SELECT CAST(id AS TEXT), name FROM _rivet_queue WHERE id IN (SELECT CAST(value AS INTEGER) FROM json_each(?))",
  addSchedule: `INSERT OR IGNORE ${ADD_SCHEDULE} VALUES (?, ?, ?, unhex(?), 0, 0)`,
  wakeAt: `INSERT OR REPLACE ${ADD_SCHEDULE} VALUES ('${OWN_ACTION}', ?, '${OWN_ACTION}', x'80', 0, 0)`,
  addDummySchedule: `INSERT OR IGNORE ${ADD_SCHEDULE} VALUES ('${POKE}', 253402300799000, '${OWN_ACTION}', x'80', 0, 0)`,
  addDummyMessage: `INSERT OR IGNORE INTO _rivet_queue (id, created_at, name, body) VALUES (0, 0, '${POKE}', x'f6')`,
  firstFailed: `SELECT key, CAST(value AS TEXT) FROM _rivet_meta WHERE key GLOB '${FAILED}*' LIMIT 1`,

  get: "SELECT CAST(value AS TEXT) FROM _rivet_meta WHERE key = ?",
  put: "INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES (?, CAST(? AS BLOB))",
  // It takes the key of a series without the id that ends it, and any id.
  forgetLarge: `DELETE FROM _rivet_meta WHERE key GLOB '${LARGE}*' AND substr(key, 1, length(key) - length(?2)) = ?1`,
  forgetUnchanged: "DELETE FROM _rivet_meta WHERE key = ? AND value = CAST(? AS BLOB)",
  forget: "DELETE FROM _rivet_meta WHERE key IN (SELECT value FROM json_each(?))",
  forgetSchedules: `DELETE FROM _rivet_meta WHERE key GLOB '${SCHEDULE}*' OR key GLOB '${FIRED}*'`,
  forgetMessages: `DELETE FROM _rivet_meta WHERE key GLOB '${MESSAGE}*'`,
};
