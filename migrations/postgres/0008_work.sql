-- Schedules and open work. These tables replace `fenced_job_state` and `fenced_job_requests`. Times
-- are microseconds since 1970-01-01 UTC by the database's clock, and durations are microseconds.

-- A row for each scheduled or continuous job on a lease.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_schedules (
    lease_name        text COLLATE "C" NOT NULL,
    schedule_id       bigint NOT NULL, -- numbers the jobs of one lease, from 1
    job               text COLLATE "C" NOT NULL, -- the name under which the job was last planned
    -- `active`: a replica is expected to run it. `left`: it has left a scheduler's list. `retired`:
    -- an operator has retired it. `rejected`: its options are invalid. `damaged`: its stored data
    -- is invalid, and it runs only after an operator has retired it
    state             text COLLATE "C" NOT NULL,
    state_since       bigint NOT NULL,
    error             text, -- why it is rejected or damaged
    delay             text, -- why a due occurrence has not started, such as a shortage of slots

    -- The job's options.

    -- the last valid one: `every 1d`, `30 2 * * * Europe/Berlin` or `continuous`
    schedule          text,
    required          smallint NOT NULL, -- 1 if each period counts
    allows_extra_runs smallint NOT NULL, -- 1 if a trigger may start a run while nothing is due
    catch_up          bigint NOT NULL, -- how many occurrences before the latest one may still start
    max_attempts      bigint,
    -- the option `starts`: nothing before it is due, and that time is not owed
    starts_at         bigint,
    has_max_runtime   smallint NOT NULL,
    -- 0 if the service starts the job only with `run` or `repeat`
    has_scheduler     smallint NOT NULL,

    -- How far the calendar has been turned into work. The next period starts at `assigned_until`.

    assigned_until    bigint, -- the end of the last period; null before the first
    last_key          text COLLATE "C", -- the work key of that period
    ordinal           bigint NOT NULL, -- the number of that period: see `fenced_job_work.ordinal`
    -- the next occurrence. It has no work row yet, even if it is in the past
    next_due_at       bigint,
    span_start        bigint, -- where the first period starts that is not yet in `fenced_job_spans`
    span_first_due_at bigint, -- where that period ends
    early_from        bigint, -- the start of the job's first `early` span
    skipped_key       text COLLATE "C", -- the occurrence that was last skipped without an attempt

    -- Limits on what becomes due.

    registered_at     bigint, -- the job did not exist up to this time; null if that is unknown
    -- since the last edit, occurrences up to this time are part of a later period
    due_after         bigint,
    retired_at        bigint, -- when an operator retired the job, until a replica brings it back
    -- the name, if it was retired on all leases. Other names ignore that retirement
    retired_name      text COLLATE "C",
    resumed_at        bigint, -- when the job returned after that: the time in between is not owed

    -- During a deploy, replicas have different schedules.

    -- since when the replica that made the latest edit has had its schedule
    edited_at         bigint,
    newer_schedule    text, -- that schedule, while an older replica has replaced it with its own

    -- Health.

    -- the latest success, unless the completion record of `last_key` is newer
    succeeded_at      bigint,
    -- the latest success, (re)start, or occurrence that was given up or listed
    on_track_at       bigint NOT NULL,
    -- since when the job is late although `next_due_at` has not come; null if it is on track
    overdue_at        bigint,

    -- a random number that every change replaces, which outdates earlier reads
    version           bigint NOT NULL,
    updated_at        bigint NOT NULL,
    PRIMARY KEY (lease_name, schedule_id),
    CHECK (state IN ('active', 'left', 'retired', 'rejected', 'damaged'))
) WITH (fillfactor = 50);

-- A row for each name that such a job has had. All names of a schedule row are one job.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_names (
    lease_name  text COLLATE "C" NOT NULL,
    job         text COLLATE "C" NOT NULL, -- the name
    schedule_id bigint NOT NULL, -- its row in `fenced_job_schedules`
    is_shared   smallint NOT NULL, -- 1 if that row has other names too
    bound_at    bigint NOT NULL,
    PRIMARY KEY (lease_name, job),
    -- finds the leases on which a job was renamed
    UNIQUE (is_shared, job, lease_name)
);

-- The past of a schedule's calendar, for reruns and clock corrections. A run that starts on time
-- writes none.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_spans (
    lease_name   text COLLATE "C" NOT NULL,
    schedule_id  bigint NOT NULL,
    -- `assigned`: consecutive periods of one schedule. `gap`: a time that is not owed, because of
    -- `starts` or `retire`. `missed`: assigned periods of which none ran, which become due again if
    -- the clock goes back to them. `early`: periods that were assigned while the clock was ahead,
    -- and are passed over when their time comes
    kind         text COLLATE "C" NOT NULL,
    starts_at    bigint NOT NULL,
    ends_at      bigint NOT NULL,
    schedule     text, -- of an `assigned` span, unless it is no longer known
    first_due_at bigint, -- where its first period ends
    last_key     text COLLATE "C", -- the work key of its last period
    PRIMARY KEY (lease_name, schedule_id, kind, ends_at),
    CHECK (kind IN ('assigned', 'gap', 'missed', 'early'))
);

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
    lease_name        text COLLATE "C" NOT NULL,
    work_key          text COLLATE "C" NOT NULL, -- of a range, the first key
    job               text COLLATE "C" NOT NULL, -- the job's latest name
    -- `occurrence` of a schedule; `once` work; an `extra` run after a trigger; the attempts of a
    -- `continuous` job; or those of a `plain` job, which has no work key of its own
    kind              text COLLATE "C" NOT NULL,
    -- the job's row in `fenced_job_schedules`; null for `once` and `plain`
    schedule_id       bigint,
    -- `waiting` for an attempt. `running`: an attempt has started and not ended; it is lost unless
    -- `owner_token` still holds the lease. `unfinished`: required, and no longer tried. `dropped`:
    -- not required, and no longer tried. `dismissed`: closed by an operator
    state             text COLLATE "C" NOT NULL,
    -- why fence stopped trying: `given_up`, `missed`, `too_late`, `retired` or `not_retried`. It
    -- stays while the work is tried again, and required work with a cause is listed until it is
    -- done or dismissed
    cause             text COLLATE "C",
    required          smallint NOT NULL, -- 1 if the work must be done or dismissed
    has_steps         smallint NOT NULL, -- 1 if it may have records in `fenced_job_steps`
    -- 1 if a scheduler has had it, and so could carry out a request
    has_scheduler     smallint NOT NULL,
    -- the work is done once `fenced_job_done` has this key, whatever this row says. It is
    -- `work_key`, except in a rerun of work that was already done
    completion_key    text COLLATE "C" NOT NULL,
    retention         bigint, -- how long a dismissed row and its steps are kept; null: for ever

    -- The period of an occurrence, or the consecutive periods of a range of missed occurrences.

    schedule          text, -- the schedule that made it due
    period_start      bigint,
    period_end        bigint,
    -- when it became due: `period_end`, except in a range. A continuous job is due again after each
    -- run that has not failed within a minute
    first_due_at      bigint,
    next_due_at       bigint, -- the schedule's occurrence after `period_end`
    previous_key      text COLLATE "C", -- the work key of the period before, for its local time
    last_key          text COLLATE "C", -- the work key of the period that ends at `period_end`
    units             bigint NOT NULL, -- the number of occurrences of a range; otherwise 1
    -- numbers the job's periods. The schedule tries this one while its own `ordinal` is at most
    -- `catch_up` higher. Null if only a request can start it
    ordinal           bigint,

    -- Attempts. One that a shutdown or a newer generation interrupts is not counted.

    attempts          bigint NOT NULL, -- including one that is running
    forgiven_attempts bigint NOT NULL, -- those before the latest request
    max_attempts      bigint, -- the limit on `attempts - forgiven_attempts` at the latest attempt
    -- the delay after the latest attempt if it fails or is lost; null if no counted attempt
    -- precedes the next one
    backoff           bigint,
    -- when the next attempt is due; null if the row only numbers runs for the history
    retry_at          bigint,
    owner_token       text COLLATE "C", -- of the latest attempt
    started_at        bigint, -- when that attempt started
    outcome           text, -- how it ended, such as `failed: …`; null while it runs

    -- An operator's request, which a scheduler carries out. The other three describe the latest
    -- one.

    request_id        text COLLATE "C", -- null unless a request is pending
    request_kind      text COLLATE "C", -- `trigger`, `rerun` or `retry`
    request_reason    text,
    requested_at      bigint,

    -- a random number that every change replaces, which outdates earlier reads
    version           bigint NOT NULL,
    -- when it was last added, attempted, passed over or dismissed
    updated_at        bigint NOT NULL,
    PRIMARY KEY (lease_name, work_key),
    UNIQUE (request_id),
    CHECK (state IN ('waiting', 'running', 'unfinished', 'dropped', 'dismissed'))
);

-- One row: the progress of the import from the two older tables, which stay as they are.
CREATE TABLE IF NOT EXISTS /*prefix*/fenced_job_import (
    id            bigint NOT NULL, -- always 1
    after_lease   text COLLATE "C" NOT NULL, -- the leases up to this name are imported
    imported_rows bigint NOT NULL, -- how many rows of `fenced_job_state` those have
    finished_at   bigint, -- nothing is scheduled while this is null
    PRIMARY KEY (id)
);

-- step
-- Roles keep the privileges that they have on the table that these replace.
DO $fence$
DECLARE
    held record;
BEGIN
    FOR held IN
        SELECT a.privilege_type, CASE WHEN a.grantee = 0 THEN 'PUBLIC'
            ELSE a.grantee::regrole::text END AS role
        FROM pg_class c, aclexplode(COALESCE(c.relacl, acldefault('r', c.relowner))) a
        WHERE c.oid = '/*prefix*/fenced_job_state'::regclass
            AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    LOOP
        EXECUTE format('GRANT %s ON /*prefix*/fenced_job_schedules, /*prefix*/fenced_job_names,
            /*prefix*/fenced_job_spans, /*prefix*/fenced_job_work, /*prefix*/fenced_job_import
            TO %s', held.privilege_type, held.role);
    END LOOP;
END
$fence$;

-- step if column fenced_job_state.revision
-- Every scheduler of an older format reads and writes this column, so renaming it stops them.
DO $fence$
BEGIN
    ALTER TABLE /*prefix*/fenced_job_state RENAME COLUMN revision TO revision_6;
EXCEPTION WHEN undefined_column THEN
    NULL; -- it has been renamed
END
$fence$;

-- step
-- If the older tables are empty, the import is finished.
INSERT INTO /*prefix*/fenced_job_import (id, after_lease, imported_rows, finished_at)
SELECT 1, '', 0, CASE WHEN NOT EXISTS (SELECT 1 FROM /*prefix*/fenced_job_state)
    THEN (date_part('epoch', clock_timestamp()) * 1000000)::bigint END
FROM (SELECT 1) n WHERE NOT EXISTS (SELECT 1 FROM /*prefix*/fenced_job_import);
