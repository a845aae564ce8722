// The statements that the preload itself runs in an actor's database.

/** The beginnings of the keys of receipts. The id follows. */
export const SCHEDULE = "clinch.schedule.";
export const MESSAGE = "clinch.message.";

export const SQL = {
  // One page changes. The value must be new, or SQLite has nothing to commit.
  mark: "INSERT OR REPLACE INTO _rivet_meta (key, value) VALUES ('clinch.call', randomblob(8))",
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
  // No handler would ever settle a schedule whose action does not exist.
  restoreSchedules: `
    INSERT OR IGNORE INTO _rivet_schedule_events
      (event_id, trigger_at, action, args, kind, max_history)
    SELECT r ->> 0, r ->> 1, r ->> 2, unhex(r ->> 3), 0, 0
    FROM (SELECT CAST(value AS TEXT) AS r FROM _rivet_meta WHERE key GLOB '${SCHEDULE}*')
    WHERE r ->> 2 IN (SELECT value FROM json_each(?))`,
  restoreMessages: `
    INSERT OR IGNORE INTO _rivet_queue (id, created_at, name, body)
    SELECT r ->> 0, r ->> 1, r ->> 2, unhex(r ->> 3)
    FROM (SELECT CAST(value AS TEXT) AS r FROM _rivet_meta WHERE key GLOB '${MESSAGE}*')`,
  forget: "DELETE FROM _rivet_meta WHERE key IN (SELECT value FROM json_each(?))",
  forgetSchedules: `DELETE FROM _rivet_meta WHERE key GLOB '${SCHEDULE}*'`,
  forgetMessages: `DELETE FROM _rivet_meta WHERE key GLOB '${MESSAGE}*'`,
};
