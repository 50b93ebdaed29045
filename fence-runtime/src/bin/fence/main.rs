//! The `fence` command. The manual's page `command_line` describes it.

mod actions;
mod args;
mod dashboard;
mod database;
mod exit;
mod history;
mod output;
mod setup;
mod status;
mod suggest;
mod time;
mod unfinished;
mod warnings;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::{
    args::{Cli, Command, MigrateArgs},
    database::{AnyAdmin, Database, call},
    exit::{Exit, Failure, Result, hint},
    output::{log, print},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    warnings::show();
    let result = match Cli::try_parse() {
        Ok(cli) => Box::pin(run(cli)).await,
        Err(error) if error.use_stderr() => {
            error.to_string().lines().for_each(log);
            Ok(Exit::Usage)
        }
        Err(help) => print(help.to_string().as_bytes()).map(|()| Exit::Success),
    };
    let exit = result.unwrap_or_else(|Failure { exit, message }| {
        log(&format!("error: {message}"));
        hint(&message).iter().for_each(|hint| log(hint));
        exit
    });
    ExitCode::from(exit as u8)
}

async fn run(Cli { command, global }: Cli) -> Result<Exit> {
    let creates_file = matches!(command, Command::Migrate(MigrateArgs { create: true, .. }));
    let (db, zone) = (Database::new(&global, creates_file), &global.tz);
    let report = match command {
        Command::Status(args) => with(db?, async |it| status::run(it, args, zone).await).await,
        Command::History(args) => with(db?, async |it| history::run(it, args, zone).await).await,
        Command::Unfinished(args) => {
            with(db?, async |it| unfinished::run(it, args, zone).await).await
        }
        Command::Action(action) => with(db?, async |it| actions::run(it, &action).await).await,
        Command::Migrate(args) => setup::migrate(&db?, args).await,
        Command::Protect(args) => setup::protect(&db?, args).await,
        Command::Doctor(args) => setup::doctor(&db?, args).await,
        Command::Dashboard(args) => {
            return with(db?, async |it| dashboard::serve(it, args, global.json).await).await;
        }
        Command::Completions { shell } => {
            // Not straight to standard output: the generator panics on a closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "fence", &mut script);
            return print(&script).map(|()| Exit::Success);
        }
    };
    report?.print(global.json)
}

async fn with<T>(db: Database<'_>, command: impl AsyncFnOnce(&AnyAdmin) -> Result<T>) -> Result<T> {
    let admin = db.admin().await?;
    let result = command(&admin).await;
    call!(admin, close());
    result
}
