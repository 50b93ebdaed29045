//! Correct code that resembles `fail/handles/spellings-errors.rs`, and gets no finding. The jobs
//! `limit_own_pool_type` and `limit_helper` are writes that the macro cannot see.

#![forbid(deprecated)]

use fence_tests_ui::service::*;

fence_tests_ui::functions_and_methods! { |ctx, app|
    read_field {
        query("SELECT id FROM t").fetch_all(&app.pool).await?;
    }
    read_wrapper {
        query!("SELECT id FROM t").fetch_one(&**app.data).await?;
    }
    read_own_macro {
        joined_query!(Row, "SELECT id FROM t FOR ", "UPDATE").fetch_one(&app.pool).await?;
    }
    read_earlier {
        let sql = "SELECT id FROM t";
        let q = query(sql).bind("DELETE");
        q.fetch_all(app.pool()).await?;
    }
    read_own_pool_type {
        let mut conn = app.own.get().await?;
        query("SELECT id FROM t").fetch_all(&mut *conn).await?;
    }
    read_acquired {
        let mut conn = app.pool.acquire().await?;
        query("SELECT id FROM t").fetch_all(&mut *conn).await?;
    }
    read_builder {
        let mut b = QueryBuilder::new("SELECT id FROM t");
        b.build().fetch_all(&app.pool).await?;
    }
    read_constant {
        query(LIST).fetch_all(&app.pool).await?;
    }
    read_file {
        query_file!("sql/list.sql").fetch_all(&app.pool).await?;
    }
    read_comment {
        query("-- delete these later\nSELECT id FROM t").fetch_all(&app.pool).await?;
    }
    read_stream {
        let mut rows = query("SELECT id FROM t").fetch(&app.pool);
        while rows.try_next().await?.is_some() {}
    }
    read_receiver {
        app.data.fetch_all("SELECT id FROM t").await?;
        app.pool.execute("SELECT id FROM t").await?;
    }
    read_shadowing {
        let q = query("DELETE FROM t RETURNING id");
        ctx.execute(q).await?;
        for q in [query("SELECT id FROM t")] {
            q.fetch_all(&app.pool).await?;
        }
    }
    read_advisory_lock {
        let mut conn = app.pool.acquire().await?;
        query("SELECT pg_advisory_lock(1)").execute(&mut *conn).await?;
    }
    session_settings {
        let mut conn = app.pool.acquire().await?;
        query("SET statement_timeout = '5min'").execute(&mut *conn).await?;
        conn.execute("SET lock_timeout = 0").await?;
        joined_query!("RESET statement_timeout").execute(&mut *conn).await?;
    }
    read_only_transaction {
        app.pool().begin_with("BEGIN READ ONLY").await?.rollback().await?;
        let begin = "START TRANSACTION READ ONLY";
        app.pool.begin_with(begin).await?.rollback().await?;
    }
    read_only_orm_transaction {
        app.db.begin_with_config(None, Some(sea_orm::AccessMode::ReadOnly)).await?;
    }
    read_with_a_label {
        labelled!("delete candidates", "SELECT 1").fetch_all(&app.pool).await?;
    }
    macro_names_a_static {
        static CLIENT: Http = Http;
        macro_rules! client {
            () => {
                CLIENT
            };
        }
        client!().execute(Request).await?;
    }
    macro_names_a_variable {
        let mut mailer = Mailer::default();
        macro_rules! client {
            () => {
                mailer
            };
        }
        client!().execute(()).await;
        client!().execute(()).await;
    }
    inferred_from_a_function {
        let conn = generic_conn();
        Ping::new().execute(&conn).await;
        Ping::new().execute(&generic_conn()).await;
    }
    inferred_as_ref {
        macro_rules! tool {
            ($command:literal) => {
                Tool
            };
        }
        let dir = app.name.clone();
        tool!("create x").execute(dir.as_ref()).await;
        tool!("drop table x").execute(app.name.as_ref()).await;
    }
    read_orm {
        Entity::find().all(&app.db).await?;
    }
    semaphore {
        let _permit = app.permits.acquire().await?;
        pause().await;
    }
    http_request {
        let request = Request::default();
        app.http.execute(request).await?;
    }
    http_accessor {
        app.http().execute(Request::default()).await?;
    }
    inferred_call {
        app.http.execute(Default::default()).await?;
        app.http.execute("a".parse()?).await?;
    }
    inferred_variable {
        let request = "a".parse()?;
        app.http.execute(request).await?;
    }
    inferred_named_like_pool {
        let drop_database = "a".parse()?;
        app.http.execute(drop_database).await?;
    }
    inferred_call_on_a_name {
        let database = "a";
        app.http.execute(database.parse()?).await?;
    }
    inferred_later {
        let id = Default::default();
        Bus.execute(id);
        let _: u8 = id;
    }
    inferred_none {
        Cache.save(None).await;
        Cache.save(1.into()).await;
    }
    inferred_receiver {
        let _: Vec<u8> = Batch::new().begin();
    }
    inferred_row {
        let mut tx = ctx.begin().await?;
        let _: Row = query_as("DELETE FROM t RETURNING id").fetch_one(tx.executor()).await?;
        tx.commit().await?;
    }
    closure_argument {
        Workers.execute(Box::new(|text| text.len()));
    }
    closure_parameter {
        let send = |request| app.http.execute(request);
        send(Request::default()).await?;
    }
    closure_without_captures {
        let _: fn() -> u8 = || NIGHT.begin();
        tokio::spawn(async { Http.execute(Request::default()).await });
    }
    coerced_argument {
        let text = String::new();
        Shell.execute(&text);
        Shell.execute(&app.name);
        Shell.execute(app.name.as_ref());
    }
    temporary_argument {
        let _ = Shell.execute(&app.name.to_uppercase()).len();
    }
    temporary_receiver {
        let _ = Phase(1).begin().min(*Timer::default().begin());
    }
    two_phase_borrow {
        let mut timer = Timer::default();
        timer.execute(timer.0);
        timer.begin();
    }
    mutable_index {
        let mut timers = vec![Timer::default()];
        let mut ids = 0..1;
        *timers[ids.next().unwrap()].begin() += 1;
    }
    send_guard {
        let n = *app.timer.lock().unwrap().begin();
        pause().await;
        let _ = n;
    }
    send_not_sync {
        let mut mailer = Mailer::default();
        mailer.execute(pause().await).await;
    }
    fenced_executor {
        ctx.transaction(async |tx| {
            query("DELETE FROM t RETURNING id").execute(tx.executor()).await
        })
        .await?;
    }
    fenced_reborrow {
        let mut tx = ctx.begin().await?;
        let conn = tx.connection();
        query("DELETE FROM t RETURNING id").execute(&mut *conn).await?;
        conn.execute("DELETE FROM t RETURNING id").await?;
        query("DELETE FROM t RETURNING id").execute(conn).await?;
        tx.commit().await?;
    }
    fenced_implicit_reborrow {
        let mut tx = ctx.begin().await?;
        let conn = tx.connection();
        Step.execute(conn).await?;
        Step.execute(conn).await?;
        tx.commit().await?;
    }
    fenced_borrow_ends_late {
        let mut tx = ctx.begin().await?;
        let conn = tx.connection();
        let id = Step.execute(conn);
        query("DELETE FROM t RETURNING id").bind(id.await?).execute(&mut *conn).await?;
        tx.commit().await?;
    }
    fenced_savepoint {
        let mut tx = ctx.begin().await?;
        let mut part = tx.connection().begin().await?;
        query("DELETE FROM t RETURNING id").execute(&mut *part).await?;
        part.commit().await?;
        tx.commit().await?;
    }
    fenced_orm {
        let mut tx = ctx.begin().await?;
        let db = tx.orm();
        model().insert(db).await?;
        model().insert(tx.orm()).await?;
        tx.commit().await?;
    }
    fenced_in_select {
        tokio::select! {
            biased;
            () = pause() => {}
            done = ctx.execute(query("DELETE FROM t RETURNING id")) => { done?; }
            sent = app.http.execute(Request::default()), if true => sent?
        }
    }
    fenced_in_join {
        let (a, b) =
            tokio::join!(ctx.execute(purge()), query("SELECT id FROM t").fetch_one(&app.pool));
        a?;
        b?;
    }
    packed_field {
        #[repr(C, packed)]
        struct P(u8, u64);
        let p = P(1, 2);
        Bus.execute(p.1);
    }
    inferred_named_pool {
        let pool = "a".parse()?;
        app.http.execute(pool).await?;
    }
    inferred_field {
        let pair = ("a".parse()?, 1);
        app.http.execute(pair.0).await?;
    }
    inferred_constant {
        struct U<T>(Option<T>);
        impl<T> U<T> {
            const NEW: Self = U(None);
            fn begin(self) -> Option<T> {
                self.0
            }
        }
        let _: Option<u8> = U::NEW.begin();
    }
    inferred_field_of_call {
        struct V<T> {
            b: Batch<T>,
        }
        fn v<T>() -> V<T> {
            todo!()
        }
        let _: Vec<u8> = v().b.begin();
    }
    two_arguments {
        struct Two;
        impl Two {
            fn execute(&self, _: &str, _: &PgPool) {}
        }
        let name = "a";
        Two.execute(name, app.pool());
    }
    conditional_statement {
        #[cfg(any())]
        nothing.begin();
        #[cfg(all())]
        app.http.execute(Request::new()).await?;
    }
    send_dropped_result {
        struct G;
        impl G {
            fn execute(&self, _: u8) -> std::rc::Rc<u8> {
                todo!()
            }
        }
        let g = G;
        let n = 1;
        let r = g.execute(n);
        drop(r);
        pause().await;
    }
    limit_own_execute_reads {
        struct R;
        impl R {
            async fn execute(&self, p: &PgPool) -> Res {
                query("SELECT id FROM t").fetch_all(p).await?;
                Ok(())
            }
        }
        R.execute(app.pool()).await?;
    }
    limit_inferred_later_pool {
        let pool = Default::default();
        Bus.execute(pool);
        let _: u8 = pool;
    }
    read_mysql_comment {
        query("# delete these later\nSELECT id FROM t").fetch_all(&app.pool).await?;
    }
    read_orm_statement {
        let sql = "SELECT id FROM t";
        app.orm
            .execute_raw(sea_orm::Statement::from_string(sea_orm::DbBackend::Postgres, sql))
            .await?;
    }
    read_with_a_value {
        let find = |title| query("SELECT id FROM t").bind(title);
        find("delete old rows").fetch_all(&app.pool).await?;
    }
    inferred_connection {
        let mut tx = ctx.begin().await?;
        let q = query("DELETE FROM t RETURNING id");
        let run = async |conn: &mut _| q.execute(&mut *conn).await;
        run(tx.connection()).await?;
    }
    inferred_after_a_call {
        let pool = "a".parse()?;
        app.http().execute(pool).await?;
    }
    block_outlives_reference {
        let [sent] = [&app.http].map(|pool| async { pool.execute(Request).await });
        sent.await?;
    }
    block_outlives_connection {
        let mut tx = ctx.begin().await?;
        let [done] = [tx.connection()].map(|it| {
            let mut conn = it;
            async { purge().execute(&mut *conn).await }
        });
        done.await?;
    }
    limit_own_pool_type {
        let mut conn = app.own.get().await?;
        query!("DELETE FROM t RETURNING id").execute(&mut *conn).await?;
    }
    limit_helper {
        helper(&app.pool).await?;
    }
    block_outlives_mutable_reference {
        let mut mailer = Mailer::default();
        let [sent] = [&mut mailer].map(|conn| async { conn.execute(()).await });
        sent.await;
    }
    send_moved_receiver {
        let conn = Draft::default();
        conn.execute(1).await;
    }
    constant_of_a_call {
        const fn p() -> Phase {
            Phase(1)
        }
        const X: u8 = p().begin();
    }
    constant_context {
        const FIRST: u8 = NIGHT.begin();
        let _ = [FIRST; db::DAY.begin() as usize];
    }
    macro_pattern {
        macro_rules! call {
            ($on:ident.$get:ident().execute($with:expr).await) => {
                $on.$get().execute($with).await
            };
        }
        call!(app.http().execute(Request).await)?;
    }
}
