//! Both programs in one binary, so that the working tree's generic code is compiled once. The
//! binary's file name selects the program.

mod replica;
mod scheduler;

fn main() -> anyhow::Result<()> {
    if std::env::args().next().is_some_and(|path| path.ends_with("scheduler-new")) {
        return scheduler::main();
    }
    replica::main();
    Ok(())
}
