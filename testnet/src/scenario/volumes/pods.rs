//! What teams do with their volumes.

use std::thread;
use std::time::{Duration, Instant};

use data_encoding::BASE64;

use super::{Volumes, expect_file_in, list_of, write};
use crate::csi::worker::{Disk, ONE_READER, Pod};
use crate::error::{TestnetError, promised};
use crate::report::Step;
use crate::search::{self, Needle};

pub(super) const LIFE: Step<Volumes> = Step {
    name: "life",
    title: "Pods share and keep their volumes, with and without staging; keys and tokens are in no log",
    run: |scenario, report| {
        let mut secrets = Vec::new();
        for (stages, file_system) in [(false, "keymesh-xfs"), (true, "keymesh-ext4")] {
            scenario.restart(|worker| worker.stages = stages)?;
            let (worker, pod) =
                (scenario.worker(), |namespace, name| Pod { file_system, ..scenario.pod(namespace, name) });
            let (web, reader) = (pod("shop", "web"), Pod { is_read_only: true, ..pod("shop", "reader") });
            let disk = scenario.used(&format!("eu//a/{file_system}"), &web)?;
            let [first, second, again] = [&reader, &web, &web].map(|pod| worker.publish(&disk, pod));
            promised!(write(&first?).is_err(), "a pod that only reads has written");
            expect_file_in(&again?).and(write(&second?))?;
            promised!(worker.size(&disk, &web)? > 8 << 20, "the volume's size is not reported");
            promised!(
                worker.publish(&disk, &pod("mail", "web")).is_err(),
                "a pod of another namespace shares the volume"
            );
            promised!(worker.unstage(&disk).is_err(), "a mounted volume was unstaged");
            worker.unpublish(&disk, &reader).and_then(|()| worker.release(&disk, &web))?;

            let plain = Pod { file_system: "ext4", ..web.clone() };
            scenario.expect_file(&scenario.used(&format!("plain-{stages}"), &plain)?, &plain)?;
            let key = scenario.about_secret(&disk.id, "GET", None)?.1["data"]["key"].take();
            secrets
                .extend(Needle::forms("a key", &BASE64.decode(key.as_str().unwrap_or("-").as_bytes()).expect("a key")));
            secrets.extend(web.token.map(|token| Needle::new("a token", token)));
            scenario.expect_nothing_left()?;
        }
        let net = scenario.site.net();
        for folder in
            net.nodes.iter().map(|node| node.dir.clone()).chain(["logs", "worker/work"].map(|name| net.dir.join(name)))
        {
            let (found, _) = search::files(&folder, &secrets)?;
            promised!(found.is_empty(), "{found:?}");
        }
        let who = scenario.site.admin("who")?;
        promised!(who.contains("shop/web") && who.contains("worker-1"), "`who` shows no pod or no node:\n{who}");
        report.say(who);
        Ok(())
    },
};

pub(super) const CLONES: Step<Volumes> = Step {
    name: "clones",
    title: "A clone mounts next to its source, needs a permit in another namespace, and outlives its source's key",
    run: |scenario, report| {
        let (worker, pod) =
            (scenario.worker(), |namespace| Pod { file_system: "keymesh-xfs", ..scenario.pod(namespace, "db") });
        let (shop, mail) = (pod("shop"), pod("mail"));
        let source = scenario.used("source", &shop)?;
        let clone = worker.copy("clone", &source)?;
        expect_file_in(&worker.publish(&source, &shop)?)?;
        scenario.expect_file(&clone, &shop)?;
        worker.release(&source, &shop)?;

        let (shop, mail) = (Pod { file_system: "keymesh-ext4", ..shop }, Pod { file_system: "keymesh-ext4", ..mail });
        let source = scenario.used("small", &shop)?;
        let [early, late, moved] = ["early", "late", "moved"].map(|id| worker.copy(id, &source));
        let (early, late, moved, before) = (early?, late?, moved?, source.fingerprint());
        scenario.expect_file(&late, &Pod { access: ONE_READER, is_read_only: true, ..shop.clone() })?;
        promised!(late.fingerprint() == before, "a read-only clone was changed");
        scenario.expect_file(&early, &shop)?;
        report.say(scenario.expect_refusal(&moved, &mail, "--operations read")?.message());
        scenario
            .site
            .admit("payments/volumes/shop clones --issuer prod --kubernetes-namespace mail --operations read")?;
        scenario.soon("the permit", || scenario.expect_file(&moved, &mail))?;

        scenario.site.destroy_key("prod", &list_of(&source))?;
        scenario.soon("the destruction", || scenario.expect_refusal(&source, &shop, "refuses").map(drop))?;
        report.say(scenario.expect_refusal(&late, &shop, "it is a copy")?.message());
        scenario.expect_file(&early, &shop).and(scenario.expect_file(&moved, &mail))?;
        scenario.expect_nothing_left()
    },
};

pub(super) const TIMES: Step<Volumes> = Step {
    name: "times",
    title: "The time until one volume is mounted, and until 100 are, with and without the proxy",
    run: |scenario, report| {
        for (name, uses_proxy, file_system) in
            [("driver", false, "ext4"), ("plain", true, "ext4"), ("encrypted", true, "keymesh-ext4")]
        {
            scenario.restart(|worker| worker.uses_proxy = uses_proxy)?;
            for (count, rounds) in [(1, 9), (100, 1)] {
                let mut times = [Vec::new(), Vec::new()];
                for round in 0..rounds {
                    let new = |number| {
                        scenario.worker().disk(&format!("{name}-{count}-{round}-{number}"), "truncate --size 1G $0")
                    };
                    let disks = (0..count).map(new).collect::<Result<Vec<_>, _>>()?;
                    for times in &mut times {
                        times.push(time_mounts(scenario, &disks, file_system)?);
                    }
                }
                let [new, used] = times.map(|mut times| *times.select_nth_unstable(rounds / 2).1);
                report.say(format!("{name}, {count} at once: {new:.2?} for new volumes, {used:.2?} for used ones"));
            }
        }
        Ok(())
    },
};

/// Returns the time until all disks are mounted, each for its own pod, and unmounts them.
fn time_mounts(scenario: &Volumes, disks: &[Disk], file_system: &'static str) -> Result<Duration, TestnetError> {
    let pods = Vec::from_iter(disks.iter().map(|disk| Pod { file_system, ..scenario.pod("shop", &disk.id) }));
    let (worker, started) = (scenario.worker(), Instant::now());
    thread::scope(|scope| {
        let all = Vec::from_iter(disks.iter().zip(&pods).map(|(disk, pod)| scope.spawn(|| worker.publish(disk, pod))));
        all.into_iter().try_for_each(|one| one.join().expect("no panic").map(drop))
    })?;
    let took = started.elapsed();
    disks.iter().zip(&pods).try_for_each(|(disk, pod)| worker.release(disk, pod))?;
    Ok(took)
}
