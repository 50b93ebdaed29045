//! Applies the correction of each case of `fail`. `pass/twins.rs` includes the results.

mod correction;
mod sources;

use std::{env, fs, io, path::Path};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=fail");
    let out = env::var_os("OUT_DIR").expect("cargo sets it");
    let out = Path::new(&out);

    let mut modules = String::new();
    for case in sources::sources(Path::new("fail")) {
        match correction::corrected(&fs::read_to_string(&case)?) {
            Ok(Some(twin)) => {
                let name = module_name(&case);
                let file = out.join(&name).with_extension("rs");
                fs::write(&file, twin)?;
                modules += &format!("#[path = {:?}]\nmod {name};\n", file.to_string_lossy());
            }
            // The test `every_case_has_its_twin` requires a file in `pass` instead.
            Ok(None) => {}
            Err(error) => println!("cargo::error={}: {error}", case.display()),
        }
    }
    fs::write(out.join("corrected.rs"), modules)
}

/// `fail/handles/pool-alias.rs` becomes `handles_pool_alias`.
fn module_name(case: &Path) -> String {
    let name = case.strip_prefix("fail").expect("a case").with_extension("");
    name.to_string_lossy().replace(['/', '\\', '-'], "_")
}
