package client

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
)

// VerifyBackup starts a proof of the latest backup, for every copy of an app or for one copy such as "db/0". Wait on
// the result returns an error if any test fails, or cannot run the declared command.
func (c *Client) VerifyBackup(ctx context.Context, target string) (*Change[api.VerifyResponse], error) {
	app, query := splitTarget(target)
	resp, err := post[api.VerifyResponse](ctx, c, appPath(app, "verify"), query, struct{}{})
	judge := func(_ context.Context, list []AppStatus) progressVerdict {
		return judgeProofs(target, resp, list, time.Now())
	}
	return newChange(c, resp, err,
		waitCondition{app: app, judge: judge, progressResetsTimeout: true, limit: waitLimit{timeout: 10 * time.Minute}})
}

// judgeProofs checks whether the requested proofs have ended. A running proof always counts as progress, because
// its host limits the time of each step.
func judgeProofs(target string, resp api.VerifyResponse, list []AppStatus, now time.Time) progressVerdict {
	if len(list) == 0 {
		return verdictForDeletedApp(target)
	}

	var waits, failures []string
	for _, d := range list[0].Data {
		revision, ok := resp.Revisions[d.Copy]
		switch {
		case !ok:
		case d.Backup == nil:
			return failedVerdict(OutcomeSuperseded, list[0], "%s no longer declares a backup", list[0].App)
		case d.Backup.Proof.Number < revision && d.Backup.Proof.RunsOn != "":
			waits = append(waits, d.Copy+": its proof runs on "+d.Backup.Proof.RunsOn)
		case d.Backup.Proof.Number < revision:
			failures = append(failures, "verify "+d.Copy+": the host of the proof was lost or drained; try again")
		case d.Backup.Proof.Why != "":
			failures = append(failures, "verify "+d.Copy+": "+d.Backup.Proof.Why)
		case d.Backup.Proof.Skipped != "":
			failures = append(failures, "verify "+d.Copy+": the files were compared, but verify.command did not run, because "+d.Backup.Proof.Skipped+
				"; remove the cause, or set verify.files_only with a command that tests the restored files")
		}
	}

	switch {
	case len(waits) > 0:
		return progressVerdict{waitReason: strings.Join(waits, "; "), progressFingerprint: fmt.Sprint(now.UnixNano())}
	case len(failures) > 0:
		return failedVerdict(OutcomeFailed, list[0], "%s", strings.Join(failures, "; "))
	}
	return progressVerdict{done: true}
}
