-- Schedules and open work. These tables replace `fenced_job_state` and `fenced_job_requests`. Times
-- are microseconds since 1970-01-01 UTC by the database's clock, and durations are microseconds.

-- A row for each scheduled or continuous job on a lease.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_schedules (
    lease_name        VARBINARY(190) NOT NULL,
    schedule_id       BIGINT NOT NULL, -- numbers the jobs of one lease, from 1
    job               VARBINARY(190) NOT NULL, -- the name under which the job was last planned
    -- `active`: a replica is expected to run it. `left`: a scheduler's list no longer has it, as
    -- when a tenant is removed. Nothing becomes due meanwhile, and it catches up if it returns.
    -- `retired`: an operator has retired it. `rejected`: its options are invalid. `damaged`: its
    -- stored data is invalid; `fence retire` resets it, and a replica then starts it again
    state             VARBINARY(16) NOT NULL,
    state_since       BIGINT NOT NULL, -- when `state` last changed
    error             BLOB, -- why it is rejected or damaged
    -- why a due occurrence has not started, such as the scheduler's limit on concurrent runs
    delay             BLOB,

    -- The job's options.

    -- the last valid schedule, such as `every 1d`, `30 2 * * * Europe/Berlin` or `continuous`; null
    -- if the job has always been rejected
    schedule          BLOB,
    required          TINYINT NOT NULL, -- 1 if each period must be done or dismissed
    allows_extra_runs TINYINT NOT NULL, -- 1 if a trigger may start a run while nothing is due
    catch_up          BIGINT NOT NULL, -- how many occurrences before the latest one may still start
    max_attempts      BIGINT, -- for each occurrence; null: no limit
    -- the option `starts`: nothing before it is due, and that time is not owed
    starts_at         BIGINT,
    -- 0 if the job has no time limit, so that the status must report a very long run as hung
    has_max_runtime   TINYINT NOT NULL,
    -- 1 if a scheduler runs the job; 0 if the service uses only `run` or `repeat`
    has_scheduler     TINYINT NOT NULL,

    -- How far the calendar has been turned into work. The next period starts at `assigned_until`.

    assigned_until    BIGINT, -- the end of the last period; null before the first
    last_key          VARBINARY(190), -- the work key of that period
    ordinal           BIGINT NOT NULL, -- the number of that period: see `fenced_job_work.ordinal`
    -- the next occurrence. It has no work row yet, even if it is in the past. Null for a continuous
    -- job, and if the schedule has no further occurrence
    next_due_at       BIGINT,
    -- the start of the oldest period that is not yet saved in `fenced_job_spans`
    span_start        BIGINT,
    span_first_due_at BIGINT, -- the end of that period
    -- the start of the job's first `early` span, which saves reading the spans until then
    early_from        BIGINT,
    -- for the status: the latest occurrence that got no attempt, as after downtime
    skipped_key       VARBINARY(190),

    -- Limits on what becomes due.

    -- the job was added after this time, so no earlier occurrence is due; null if it continues from
    -- the completion records of a release without these tables
    registered_at     BIGINT,
    -- after a change of `schedule`, occurrences up to this time get no run of their own. The next
    -- period covers their time
    due_after         BIGINT,
    -- when an operator retired the job; null again once a replica has brought it back
    retired_at        BIGINT,
    -- if `retire --job NAME` retired it on all leases, that name. Operators do that after a rename,
    -- so a job that returns under another name still catches up
    retired_name      VARBINARY(190),
    -- when it returned from retirement. The time from its last period until then is not owed
    resumed_at        BIGINT,

    -- During a deploy, old and new replicas overwrite each other's `schedule`.

    edited_at         BIGINT, -- when the replica with the newest schedule started to use it
    -- the newest schedule, while an older replica has overwritten `schedule`; otherwise null
    newer_schedule    BLOB,

    -- Health.

    -- the latest success, unless the completion record of `last_key` is newer
    succeeded_at      BIGINT,
    -- lateness counts from here: the latest success, registration or return, or the latest
    -- occurrence that was given up or listed as unfinished, which the status reports instead
    on_track_at       BIGINT NOT NULL,
    -- since when the job is late in another way than by a `next_due_at` in the past: two
    -- occurrences after `on_track_at` had no success, or it is rejected or damaged. Otherwise null
    overdue_at        BIGINT,

    -- a random number that each change replaces, to detect concurrent changes
    version           BIGINT NOT NULL,
    updated_at        BIGINT NOT NULL, -- the time of that change
    PRIMARY KEY (lease_name, schedule_id),
    CHECK (state IN ('active', 'left', 'retired', 'rejected', 'damaged'))
) ENGINE = InnoDB;

-- A row for each name that such a job has had. All names of a schedule row are one job.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_names (
    lease_name  VARBINARY(190) NOT NULL,
    job         VARBINARY(190) NOT NULL, -- the name
    schedule_id BIGINT NOT NULL, -- its row in `fenced_job_schedules`
    is_shared   TINYINT NOT NULL, -- 1 if that row has several names, as after a rename
    bound_at    BIGINT NOT NULL, -- when the name was bound to that row
    PRIMARY KEY (lease_name, job),
    -- finds the leases on which a job was renamed
    UNIQUE (is_shared, job, lease_name)
) ENGINE = InnoDB;

-- The past of a schedule's calendar, for reruns and clock corrections. Rows are added after an
-- edit, a gap or missed occurrences, but not by a run on time.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_spans (
    lease_name   VARBINARY(190) NOT NULL,
    schedule_id  BIGINT NOT NULL,
    -- `assigned`: consecutive periods of one schedule. `gap`: a time that is not owed, because of
    -- `starts` or `retire`. The other two serve a clock that was ahead and is corrected. `missed`:
    -- assigned periods of which none ran; they become due again if the clock goes back to them.
    -- `early`: periods that were assigned while the clock was ahead; they do not run again when
    -- their time comes
    kind         VARBINARY(16) NOT NULL,
    starts_at    BIGINT NOT NULL, -- inclusive
    ends_at      BIGINT NOT NULL, -- exclusive
    -- this and the next two describe an `assigned` span; null if they are no longer known
    schedule     BLOB,
    first_due_at BIGINT, -- the end of its first period
    last_key     VARBINARY(190), -- the work key of its last period
    PRIMARY KEY (lease_name, schedule_id, kind, ends_at),
    CHECK (kind IN ('assigned', 'gap', 'missed', 'early'))
) ENGINE = InnoDB;

-- A row for each unit of work that is due and not done. The commit that completes the work deletes
-- it. Dropped and dismissed work keeps its row for a while. This query shows the required work that
-- is owed, and why:
--
--   SELECT lease_name, job, work_key, units, state, cause, outcome FROM fenced_job_work w
--   WHERE required = 1 AND state <> 'dismissed' AND NOT EXISTS (SELECT 1 FROM fenced_job_done d
--       WHERE d.lease_name = w.lease_name AND d.work_key = w.completion_key AND w.units = 1)
--
-- `fence unfinished` lists the rows among these that have a `cause`. It also lists work that
-- stopped without one being recorded: its last allowed attempt was lost, or it has no active
-- schedule and its `retry_at` is longer ago than the grace period.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_work (
    lease_name        VARBINARY(190) NOT NULL,
    -- the unit's name within its lease. A range has the key of its first occurrence
    work_key          VARBINARY(190) NOT NULL,
    job               VARBINARY(190) NOT NULL, -- the job's latest name
    -- `occurrence` of a schedule; `once` work; an `extra` run after a trigger; the attempts of a
    -- `continuous` job; or those of a `plain` job, which has no work key of its own
    kind              VARBINARY(16) NOT NULL,
    -- the job's row in `fenced_job_schedules`; null for `once` and `plain`
    schedule_id       BIGINT,
    -- `waiting` for an attempt. `running`: an attempt has started and not reported its end; it is
    -- lost unless `owner_token` still holds the lease. `unfinished`: required, and no longer tried.
    -- `dropped`: not required, and no longer tried. `dismissed`: closed by an operator. A request
    -- makes any of the last three `waiting` again. Dismissed work without steps can also be started
    -- by `run`, and keeps its state until it commits one
    state             VARBINARY(16) NOT NULL,
    -- why fence stopped trying; null if it has not. `given_up`: no attempt was left, or later
    -- occurrences took its place. `missed`: they did so before its first attempt. `too_late`:
    -- `start_within` had passed. `retired`: its job left or was retired. `not_retried`: it failed,
    -- and nothing tried it again. The cause stays during a retry, so required work is listed until
    -- it is done or dismissed
    cause             VARBINARY(16),
    required          TINYINT NOT NULL, -- 1 if the work must be done or dismissed
    has_steps         TINYINT NOT NULL, -- 1 if it may have records in `fenced_job_steps`
    -- 1 if a scheduler has ever handled this work, and so could carry out a request
    has_scheduler     TINYINT NOT NULL,
    -- a single unit is done once `fenced_job_done` has this key, whatever this row says. It is
    -- `work_key`, except in a rerun of work that was already done, where it is `request/<id>`
    completion_key    VARBINARY(190) NOT NULL,
    -- how long after `updated_at` a dismissed row and its steps are pruned; null: never. An
    -- occurrence with steps is not pruned
    retention         BIGINT,

    -- The period of an occurrence, or the consecutive periods of a range of missed occurrences.

    schedule          BLOB, -- the schedule that made it due
    period_start      BIGINT,
    period_end        BIGINT,
    -- when it first became due: the end of its first period, the time of a trigger, or the start of
    -- a continuous job's current series of failures. Null for `once` and `plain`
    first_due_at      BIGINT,
    next_due_at       BIGINT, -- the schedule's occurrence after `period_end`; not a retry
    -- the work key of the period before, from which the local time of `period_start` is read
    previous_key      VARBINARY(190),
    last_key          VARBINARY(190), -- the work key of the period that ends at `period_end`
    units             BIGINT NOT NULL, -- the number of occurrences of a range; otherwise 1
    -- the number of its period. The schedule tries it while `fenced_job_schedules.ordinal` is at
    -- most `catch_up` above this. Null if no schedule tries it, as for `once` work or a rerun
    ordinal           BIGINT,

    -- Attempts. One that a shutdown or a newer release's `generation` interrupts is not counted.

    attempts          BIGINT NOT NULL, -- all so far, including one that is running
    -- those before the latest request, which restarts the count towards `max_attempts`
    forgiven_attempts BIGINT NOT NULL,
    -- the limit on `attempts - forgiven_attempts` that the latest attempt had; null if it had none
    max_attempts      BIGINT,
    -- the wait after the latest attempt if that fails or is lost; null if the next attempt need not
    -- wait, as after an interruption or a request
    backoff           BIGINT,
    -- when the next attempt is due if the row is or becomes `waiting`. Null if the job is not
    -- retried, and the row only counts its runs for the history
    retry_at          BIGINT,
    -- of the latest attempt; compare it with the one in `fenced_job_leases`
    owner_token       VARBINARY(64),
    started_at        BIGINT, -- when that attempt started
    -- how it ended, such as `failed: …`, `lost` or `dropped`; null until that is stored
    outcome           BLOB,

    -- An operator's request, which a scheduler carries out. Its kind, reason and time stay after it
    -- has ended.

    request_id        VARBINARY(64), -- null unless a request is pending or running
    request_kind      VARBINARY(16), -- `trigger`, `rerun` or `retry`
    request_reason    BLOB, -- the operator's note
    requested_at      BIGINT,

    -- a random number that each change replaces, to detect concurrent changes
    version           BIGINT NOT NULL,
    -- when the row was added, an attempt started or ended, or the work was closed
    updated_at        BIGINT NOT NULL,
    PRIMARY KEY (lease_name, work_key),
    UNIQUE (request_id),
    CHECK (state IN ('waiting', 'running', 'unfinished', 'dropped', 'dismissed'))
) ENGINE = InnoDB;

-- One row: the progress of the import from the two older tables, which stay as they are.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_import (
    id            BIGINT NOT NULL, -- always 1
    after_lease   VARBINARY(190) NOT NULL, -- the leases up to this name are imported
    imported_rows BIGINT NOT NULL, -- how many rows of `fenced_job_state` those have
    finished_at   BIGINT, -- nothing is scheduled while this is null
    PRIMARY KEY (id)
) ENGINE = InnoDB;

-- step if column fenced_job_state.revision
-- Every scheduler of an older format reads and writes this column, so renaming it stops them.
-- This is safe to repeat: once the table lacks the column, the subquery reads the outer one.
SET @fence_sql = (SELECT IF(
    (SELECT revision FROM (SELECT 1) n LEFT JOIN /*prefix*/fenced_job_state ON 1 = 0) IS NULL,
    'ALTER TABLE /*prefix*/fenced_job_state RENAME COLUMN revision TO revision_6', 'DO 0')
    FROM (SELECT 1 AS revision) renamed);
PREPARE fence_rename FROM @fence_sql;
EXECUTE fence_rename;
DEALLOCATE PREPARE fence_rename;

-- step
-- If the older tables are empty, the import is finished.
INSERT INTO /*prefix*/fenced_job_import (id, after_lease, imported_rows, finished_at)
SELECT 1, '', 0, CASE WHEN NOT EXISTS (SELECT 1 FROM /*prefix*/fenced_job_state)
    THEN TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) END
FROM (SELECT 1) n WHERE NOT EXISTS (SELECT 1 FROM /*prefix*/fenced_job_import);
