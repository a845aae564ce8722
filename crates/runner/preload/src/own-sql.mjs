// The statements that the preload itself runs in an actor's database.

/** The beginnings of the keys of receipts. The id follows. */
export const SCHEDULE = "clinch.schedule.";
export const MESSAGE = "clinch.message.";
/** The beginning of the key that has the time at which a postponed schedule was first due. Its id and action follow. */
const POSTPONED = "clinch.postponed.";
const POSTPONED_KEY = `'${POSTPONED}' || old.event_id || ' ' || old.action`;
/** The beginning of a key for each time that a recurring schedule has fired without its action, until RivetKit deletes it. The value is its id. */
const FIRED = "clinch.fired.";
const FIRED_KEY = `(SELECT key FROM _rivet_meta WHERE key GLOB '${FIRED}*' AND value = CAST(old.event_id AS BLOB))`;
const FIRST_DUE = `(SELECT CAST(value AS INTEGER) FROM _rivet_meta WHERE key = ${POSTPONED_KEY})`;

/** @type {(actions: string[]) => string} A trigger cannot have parameters. */
const isKnown = (actions) => `old.action IN (${actions.map((name) => `'${name.replaceAll("'", "''")}'`)})`;

export const SQL = {
  // One page changes. The value must be new, or SQLite has nothing to commit.
  fence: "INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES ('clinch.call', randomblob(8))",
  // When a handle of the database's file is closed, RivetKit 3 sends the commits that it has deferred, and defers no more.
  /** @param {string} actorId */
  sendDeferred: (actorId) => `ATTACH '${actorId}' AS clinch_start; DETACH clinch_start`,
  // Kind 0 fires once. Deleting one that is not due in a second is a cancellation.
  keepSchedules: `
    CREATE TEMP TRIGGER IF NOT EXISTS clinch_schedules AFTER DELETE ON main._rivet_schedule_events
    WHEN old.kind = 0 AND old.trigger_at <= (unixepoch() + 2) * 1000 BEGIN
      INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES ('${SCHEDULE}' || old.event_id,
        CAST(json_array(old.event_id, old.trigger_at, old.action, hex(old.args)) AS BLOB));
    END`,
  keepMessages: `
    CREATE TEMP TRIGGER IF NOT EXISTS clinch_messages AFTER DELETE ON main._rivet_queue BEGIN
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
  restoreSchedules: `
    INSERT OR IGNORE INTO _rivet_schedule_events
      (event_id, trigger_at, action, args, kind, max_history)
    SELECT r ->> 0, r ->> 1, r ->> 2, unhex(r ->> 3), 0, 0
    FROM (SELECT CAST(value AS TEXT) AS r FROM _rivet_meta WHERE key GLOB '${SCHEDULE}*')`,
  restoreMessages: `
    INSERT OR IGNORE INTO _rivet_queue (id, created_at, name, body)
    SELECT r ->> 0, r ->> 1, r ->> 2, unhex(r ->> 3)
    FROM (SELECT CAST(value AS TEXT) AS r FROM _rivet_meta WHERE key GLOB '${MESSAGE}*')`,
  forget: "DELETE FROM _rivet_meta WHERE key IN (SELECT value FROM json_each(?))",
  forgetSchedules: `DELETE FROM _rivet_meta WHERE key GLOB '${SCHEDULE}*' OR key GLOB '${FIRED}*'`,
  forgetMessages: `DELETE FROM _rivet_meta WHERE key GLOB '${MESSAGE}*'`,
};
