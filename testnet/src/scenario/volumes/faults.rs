//! Gateways, the proxy and the backup fail.

use std::fs;

use tonic::Code;

use super::{BLANK, Volumes, expect_file_in, write};
use crate::csi::worker::Pod;
use crate::error::{TestnetError, promised};
use crate::released;
use crate::report::Step;

/// More programs than the proxy runs for one volume.
const MAX_CALLS: usize = 40;

pub(super) const OUTAGE: Step<Volumes> = Step {
    name: "outage",
    title: "One gateway suffices. Without any, mounted and plain volumes work through restarts, and others wait",
    run: |scenario, report| {
        let (web, job) = (scenario.pod("shop", "web"), scenario.pod("shop", "job"));
        let disk = scenario.used("outage", &web)?;
        scenario.site.logins.gateways[0].stop();
        let mounted = scenario.worker().publish(&disk, &web)?;
        scenario.site.logins.gateways[1].stop();
        scenario.restart(|_| ())?;
        let worker = scenario.worker();
        write(&mounted)?;
        [&web, &job].into_iter().try_for_each(|pod| expect_file_in(&worker.publish(&disk, pod)?))?;
        let plain = Pod { file_system: "ext4", token: Some("expired".into()), ..web.clone() };
        scenario.expect_file(&scenario.used("plain", &plain)?, &plain)?;
        worker.unpublish(&disk, &job).and_then(|()| worker.release(&disk, &web))?;
        for disk in [&disk, &worker.disk("waiting", BLANK)?] {
            let refusal = scenario.expect_refusal(disk, &web, "does not answer")?;
            promised!(refusal.code() == Code::Unavailable, "an outage looks final: {refusal}");
            report.say(refusal.message());
        }
        scenario.site.logins.start_gateways()?;
        scenario.expect_file(&disk, &web)?;
        scenario.expect_nothing_left()
    },
};

pub(super) const KILLS: Step<Volumes> = Step {
    name: "kills",
    title: "The proxy is killed after each program that it runs for a new volume or a clone, and then continues",
    run: |scenario, report| {
        let (pod, countdown) = (scenario.pod("shop", "web"), scenario.site.net().dir.join("worker/countdown"));
        let source = scenario.used("original", &pod)?;
        for (kind, versions) in [("new", 2), ("copy", 1)] {
            for calls in 1..=MAX_CALLS {
                let (id, worker) = (format!("{kind}-{calls}"), scenario.worker());
                let disk = if kind == "new" { worker.disk(&id, BLANK) } else { worker.copy(&id, &source) }?;
                fs::write(&countdown, format!("{calls}\n")).map_err(TestnetError::io("write", &countdown))?;
                let survived = worker.publish(&disk, &pod).is_ok();
                fs::remove_file(&countdown).map_err(TestnetError::io("remove", &countdown))?;
                scenario.restart(|_| ())?;
                let mounted = scenario.worker().publish(&disk, &pod)?;
                if kind == "new" { write(&mounted) } else { expect_file_in(&mounted) }?;
                scenario.worker().release(&disk, &pod)?;
                scenario.expect_file(&disk, &pod)?;
                let secret = scenario.about_secret(&id, "GET", None)?.1;
                promised!(secret["metadata"]["version"] == versions, "{id} has the secret {}", secret["metadata"]);
                promised!(survived || calls < MAX_CALLS, "no {kind} volume opens in {MAX_CALLS} calls");
                if survived {
                    report.say(format!("{kind}: killed at {} places", calls - 1));
                    break;
                }
            }
        }
        scenario.expect_nothing_left()
    },
};

pub(super) const BACKUP: Step<Volumes> = Step {
    name: "backup",
    title: "While the backup fails, used volumes open, and no new one is formatted",
    run: |scenario, report| {
        let (worker, pod, bucket) = (scenario.worker(), scenario.pod("shop", "web"), scenario.site.bucket());
        let (used, new) = (scenario.used("saved", &pod)?, worker.disk("unsaved", BLANK)?);
        worker.run("mv $0 $0.away; touch $0", &[&bucket])?;
        for _attempt in 0..2 {
            let refusal = scenario.expect_refusal(&new, &pod, "backup")?;
            promised!(refusal.code() == Code::Unavailable, "a lagging backup looks final: {refusal}");
            report.say(refusal.message());
        }
        scenario.expect_file(&used, &pod)?;
        worker.run("rm $0; mv $0.away $0", &[&bucket])?;
        scenario.soon("the backup", || write(&worker.publish(&new, &pod)?))?;
        Ok(worker.release(&new, &pod)?)
    },
};

pub(super) const RELEASED: Step<Volumes> = Step {
    name: "released",
    title: "Through gateways of 0.5.0, nothing is formatted",
    run: |scenario, report| {
        let (pod, today) = (scenario.pod("shop", "web"), scenario.site.net().binaries.clone());
        scenario.site.logins.mesh.net.binaries.gateway = released::programs(&today)?.gateway;
        scenario.site.logins.start_gateways()?;
        scenario.configure(super::KEYRINGS, "")?;
        report.say(
            scenario.expect_refusal(&scenario.worker().disk("old", BLANK)?, &pod, "the gateway refuses")?.message(),
        );
        scenario.site.logins.mesh.net.binaries = today;
        scenario.site.logins.start_gateways()
    },
};

pub(super) const REVOKED: Step<Volumes> = Step {
    name: "revoked",
    title: "A revoked gateway that still runs blocks no volume, not even one whose key it stored",
    run: |scenario, report| {
        scenario.restart(|_| ())?;
        let (site, pod) = (&scenario.site, scenario.pod("shop", "web"));
        let disk = scenario.used("inherited", &pod)?;
        let advice =
            site.admin(&format!("machine revoke {} --reason stolen --yes", site.logins.gateways[0].instance.subject))?;
        promised!(
            advice.contains("--max-age") && !advice.contains("--audience"),
            "the advice does not fit volumes: {advice}"
        );
        report.say(advice);
        site.admin("client add payments/volumes/shop volumes --max-age 1h")?;
        scenario.soon("the other gateway", || scenario.expect_file(&disk, &pod))?;
        scenario.used("later", &pod).map(drop)
    },
};
