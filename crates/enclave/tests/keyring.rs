//! What the worker's frames cannot show cheaply: full tables, and the seed of a unit.

use noria_crypto::{Address, B256};
use noria_enclave::keyring::{Keyring, Limits};
use noria_enclave::refusal::Refusal;
use noria_enclave::run::OpenUnit;
use noria_enclave::sealing::{JobKey, SealedUnit};
use noria_enclave::wrapping::{Recipient, SealKey, WrappedKey, wrap};
use noria_sandbox::MachineError;

const TO: Recipient = Recipient { genesis_root: B256::ZERO, job: 1, signer: Address::ZERO, program: B256::ZERO };

/// Adds a seal key. The returned function wraps the job key with the given number for it.
fn rotate(keyring: &mut Keyring) -> impl Fn(u8) -> WrappedKey + use<> {
    let seal_key = SealKey::generate();
    let public = seal_key.public();
    keyring.rotate(seal_key);
    move |key| wrap(&JobKey::new(&[key; 32]), &public, &TO).unwrap()
}

fn unit(key: u8) -> SealedUnit {
    let no_parts: [&[u8]; 0] = [];
    SealedUnit::parse(TO.program, JobKey::new(&[key; 32]).closing_part(&no_parts, 9).into(), 9).unwrap()
}

fn start(keyring: &mut Keyring, key: u8) -> Result<(), Refusal> {
    keyring.start(TO.job, &unit(key)).map(drop)
}

#[test]
fn the_host_cannot_restore_a_key_that_it_has_pushed_out() {
    let mut keyring = Keyring::new(Limits { keys: 2, ..Limits::default() });
    let wrapped = rotate(&mut keyring);
    let recorded = wrapped(2);
    keyring.admit(&wrapped(1), &TO).unwrap();
    keyring.admit(&recorded, &TO).unwrap();
    start(&mut keyring, 1).unwrap();
    keyring.admit(&wrapped(3), &TO).unwrap();
    assert_eq!(keyring.admit(&recorded, &TO), Err(Refusal::KeySpent));
    assert_eq!([1, 2, 3].map(|key| start(&mut keyring, key)), [Ok(()), Err(Refusal::KeyMissing), Ok(())]);
    keyring.admit(&wrapped(2), &TO).unwrap();
    assert_eq!(start(&mut keyring, 2), Ok(()));
}

#[test]
fn too_many_units_cost_the_largest_job_its_key() {
    let mut keyring = Keyring::new(Limits { units: 4, ..Limits::default() });
    let wrapped = rotate(&mut keyring);
    for key in [1, 2, 2, 2] {
        keyring.admit(&wrapped(key), &TO).unwrap();
        start(&mut keyring, key).unwrap();
    }
    assert_eq!([1, 2].map(|key| start(&mut keyring, key)), [Ok(()), Err(Refusal::KeyMissing)]);
}

#[test]
fn admissions_are_limited_until_the_next_quote() {
    let mut keyring = Keyring::new(Limits { admissions: 1, ..Limits::default() });
    let wrapped = rotate(&mut keyring);
    let first = wrapped(1);
    assert_eq!([first, wrapped(2), first].map(|key| keyring.admit(&key, &TO)), [Ok(()), Err(Refusal::Full), Ok(())]);
    let wrapped = rotate(&mut keyring);
    assert_eq!(keyring.admit(&wrapped(2), &TO), Ok(()));
}

#[test]
fn the_seed_comes_from_the_job_key_and_the_sealed_unit() {
    let (key, unit) = (JobKey::new(&[1; 32]), unit(1));
    let (mut expected, mut seed) = ([0; 32], None);
    let info = [b"seed", unit.id().as_slice()].concat();
    hkdf::Hkdf::<sha2::Sha256>::new(None, &[1; 32]).expand(&info, &mut expected).unwrap();
    let result = OpenUnit::new(&key, unit).unwrap().run(|unit, _| {
        seed = unit.seed;
        Err(MachineError::Interrupted)
    });
    assert_eq!((seed, result), (Some(B256::new(expected)), Err(MachineError::Interrupted)));
}
