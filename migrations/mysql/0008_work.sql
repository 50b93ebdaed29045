-- Schedules and open work. These tables replace `fenced_job_state` and `fenced_job_requests`. Times
-- are microseconds since 1970-01-01 UTC by the database's clock, and durations are microseconds.

-- A row for each scheduled or continuous job on a lease.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_schedules (
    lease_name        VARBINARY(190) NOT NULL,
    schedule_id       BIGINT NOT NULL, -- numbers the jobs of one lease, from 1
    job               VARBINARY(190) NOT NULL, -- the name under which the job was last planned
    -- `active`: a replica is expected to run it. `left`: it has left a scheduler's list. `retired`:
    -- an operator has retired it. `rejected`: its options are invalid. `damaged`: its stored data
    -- is invalid, and it runs only after an operator has retired it
    state             VARBINARY(16) NOT NULL,
    state_since       BIGINT NOT NULL,
    error             BLOB, -- why it is rejected or damaged
    delay             BLOB, -- why a due occurrence has not started, such as a shortage of slots

    -- The job's options.

    -- the last valid one: `every 1d`, `30 2 * * * Europe/Berlin` or `continuous`
    schedule          BLOB,
    required          TINYINT NOT NULL, -- 1 if each period counts
    allows_extra_runs TINYINT NOT NULL, -- 1 if a trigger may start a run while nothing is due
    catch_up          BIGINT NOT NULL, -- how many occurrences before the latest one may still start
    max_attempts      BIGINT,
    -- the option `starts`: nothing before it is due, and that time is not owed
    starts_at         BIGINT,
    has_max_runtime   TINYINT NOT NULL,
    -- 0 if the service starts the job only with `run` or `repeat`
    has_scheduler     TINYINT NOT NULL,

    -- How far the calendar has been turned into work. The next period starts at `assigned_until`.

    assigned_until    BIGINT, -- the end of the last period; null before the first
    last_key          VARBINARY(190), -- the work key of that period
    ordinal           BIGINT NOT NULL, -- the number of that period: see `fenced_job_work.ordinal`
    -- the next occurrence. It has no work row yet, even if it is in the past
    next_due_at       BIGINT,
    span_start        BIGINT, -- where the first period starts that is not yet in `fenced_job_spans`
    span_first_due_at BIGINT, -- where that period ends
    early_from        BIGINT, -- the start of the job's first `early` span
    skipped_key       VARBINARY(190), -- the occurrence that was last skipped without an attempt

    -- Limits on what becomes due.

    registered_at     BIGINT, -- the job did not exist up to this time; null if that is unknown
    -- since the last edit, occurrences up to this time are part of a later period
    due_after         BIGINT,
    retired_at        BIGINT, -- when an operator retired the job, until a replica brings it back
    -- the name, if it was retired on all leases. Other names ignore that retirement
    retired_name      VARBINARY(190),
    resumed_at        BIGINT, -- when the job returned after that: the time in between is not owed

    -- During a deploy, replicas have different schedules.

    -- since when the replica that made the latest edit has had its schedule
    edited_at         BIGINT,
    newer_schedule    BLOB, -- that schedule, while an older replica has replaced it with its own

    -- Health.

    -- the latest success, unless the completion record of `last_key` is newer
    succeeded_at      BIGINT,
    -- the latest success, (re)start, or occurrence that was given up or listed
    on_track_at       BIGINT NOT NULL,
    -- since when the job is late although `next_due_at` has not come; null if it is on track
    overdue_at        BIGINT,

    -- a random number that every change replaces, which outdates earlier reads
    version           BIGINT NOT NULL,
    updated_at        BIGINT NOT NULL,
    PRIMARY KEY (lease_name, schedule_id),
    CHECK (state IN ('active', 'left', 'retired', 'rejected', 'damaged'))
) ENGINE = InnoDB;

-- A row for each name that such a job has had. All names of a schedule row are one job.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_names (
    lease_name  VARBINARY(190) NOT NULL,
    job         VARBINARY(190) NOT NULL, -- the name
    schedule_id BIGINT NOT NULL, -- its row in `fenced_job_schedules`
    is_shared   TINYINT NOT NULL, -- 1 if that row has other names too
    bound_at    BIGINT NOT NULL,
    PRIMARY KEY (lease_name, job),
    -- finds the leases on which a job was renamed
    UNIQUE (is_shared, job, lease_name)
) ENGINE = InnoDB;

-- The past of a schedule's calendar, for reruns and clock corrections. A run that starts on time
-- writes none.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_spans (
    lease_name   VARBINARY(190) NOT NULL,
    schedule_id  BIGINT NOT NULL,
    -- `assigned`: consecutive periods of one schedule. `gap`: a time that is not owed, because of
    -- `starts` or `retire`. `missed`: assigned periods of which none ran, which become due again if
    -- the clock goes back to them. `early`: periods that were assigned while the clock was ahead,
    -- and are passed over when their time comes
    kind         VARBINARY(16) NOT NULL,
    starts_at    BIGINT NOT NULL,
    ends_at      BIGINT NOT NULL,
    schedule     BLOB, -- of an `assigned` span, unless it is no longer known
    first_due_at BIGINT, -- where its first period ends
    last_key     VARBINARY(190), -- the work key of its last period
    PRIMARY KEY (lease_name, schedule_id, kind, ends_at),
    CHECK (kind IN ('assigned', 'gap', 'missed', 'early'))
) ENGINE = InnoDB;

-- A row for each unit of work that is due and not done. The commit that completes the work deletes
-- it. This query shows the required work that is owed, and why:
--
--   SELECT lease_name, job, work_key, units, state, cause, outcome FROM fenced_job_work w
--   WHERE required = 1 AND state <> 'dismissed' AND NOT EXISTS (SELECT 1 FROM fenced_job_done d
--       WHERE d.lease_name = w.lease_name AND d.work_key = w.completion_key)
--
-- `fence unfinished` lists the rows among these that have a `cause`. It adds those that no process
-- was there to mark: work whose last attempt was lost, and work without an active schedule whose
-- `retry_at` is longer ago than the grace period.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_work (
    lease_name        VARBINARY(190) NOT NULL,
    work_key          VARBINARY(190) NOT NULL, -- of a range, the first key
    job               VARBINARY(190) NOT NULL, -- the job's latest name
    -- `occurrence` of a schedule; `once` work; an `extra` run after a trigger; the attempts of a
    -- `continuous` job; or those of a `plain` job, which has no work key of its own
    kind              VARBINARY(16) NOT NULL,
    -- the job's row in `fenced_job_schedules`; null for `once` and `plain`
    schedule_id       BIGINT,
    -- `waiting` for an attempt. `running`: an attempt has started and not ended; it is lost unless
    -- `owner_token` still holds the lease. `unfinished`: required, and no longer tried. `dropped`:
    -- not required, and no longer tried. `dismissed`: closed by an operator
    state             VARBINARY(16) NOT NULL,
    -- why fence stopped trying: `given_up`, `missed`, `too_late`, `retired` or `not_retried`. It
    -- stays while the work is tried again, and required work with a cause is listed until it is
    -- done or dismissed
    cause             VARBINARY(16),
    required          TINYINT NOT NULL, -- 1 if the work must be done or dismissed
    has_steps         TINYINT NOT NULL, -- 1 if it may have records in `fenced_job_steps`
    -- 1 if a scheduler has had it, and so could carry out a request
    has_scheduler     TINYINT NOT NULL,
    -- the work is done once `fenced_job_done` has this key, whatever this row says. It is
    -- `work_key`, except in a rerun of work that was already done
    completion_key    VARBINARY(190) NOT NULL,
    retention         BIGINT, -- how long a dismissed row and its steps are kept; null: for ever

    -- The period of an occurrence, or the consecutive periods of a range of missed occurrences.

    schedule          BLOB, -- the schedule that made it due
    period_start      BIGINT,
    period_end        BIGINT,
    -- when it became due: `period_end`, except in a range. A continuous job is due again after each
    -- run that has not failed within a minute
    first_due_at      BIGINT,
    next_due_at       BIGINT, -- the schedule's occurrence after `period_end`
    previous_key      VARBINARY(190), -- the work key of the period before, for its local time
    last_key          VARBINARY(190), -- the work key of the period that ends at `period_end`
    units             BIGINT NOT NULL, -- the number of occurrences of a range; otherwise 1
    -- numbers the job's periods. The schedule tries this one while its own `ordinal` is at most
    -- `catch_up` higher. Null if only a request can start it
    ordinal           BIGINT,

    -- Attempts. One that a shutdown or a newer generation interrupts is not counted.

    attempts          BIGINT NOT NULL, -- including one that is running
    forgiven_attempts BIGINT NOT NULL, -- those before the latest request
    max_attempts      BIGINT, -- the limit on `attempts - forgiven_attempts` at the latest attempt
    -- the delay after the latest attempt if it fails or is lost; null if no counted attempt
    -- precedes the next one
    backoff           BIGINT,
    -- when the next attempt is due; null if the row only numbers runs for the history
    retry_at          BIGINT,
    owner_token       VARBINARY(64), -- of the latest attempt
    started_at        BIGINT, -- when that attempt started
    outcome           BLOB, -- how it ended, such as `failed: …`; null while it runs

    -- An operator's request, which a scheduler carries out. The other three describe the latest
    -- one.

    request_id        VARBINARY(64), -- null unless a request is pending
    request_kind      VARBINARY(16), -- `trigger`, `rerun` or `retry`
    request_reason    BLOB,
    requested_at      BIGINT,

    -- a random number that every change replaces, which outdates earlier reads
    version           BIGINT NOT NULL,
    -- when it was last added, attempted, passed over or dismissed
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
-- The statement is safe to repeat: once the table lacks the column, the subquery reads the outer one.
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
