//! The enclave worker as a program of its own, for a measured image.

fn main() -> std::process::ExitCode {
    noria_enclave::command::main(std::env::args_os().skip(1).collect()).into()
}
