//go:build linux

package restic

import (
	"slices"
	"strings"
	"testing"
)

func TestMissingResticIsReported(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	_, err := Repository{Location: t.TempDir(), Password: "p"}.Snapshots(t.Context())
	wantError(t, err, KindMissing, "install")
	if Installed() {
		t.Error("Installed without a restic")
	}
}

func TestBadInputIsRefusedBeforeResticRuns(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	ctx, dir := t.Context(), t.TempDir()
	r := Repository{Location: dir, Password: "p"}
	at := func(location string) error { return Repository{Location: location, Password: "p"}.Prune(ctx) }
	backup := func(path string) error {
		_, err := r.Backup(ctx, Backup{BackupSource: db, Dir: dir, Paths: []string{path}})
		return err
	}
	for words, err := range map[string]error{
		"relative path":           at("backups"),
		"valid user and host":     at("sftp:-v:/backups"),
		"no valid user":           at("sftp:a'b@host.invalid:/backups"),
		"***@host.invalid: the":   at("rest:http://ann:hun/ter@host.invalid"),
		"outside of":              backup("../other"),
		"no such file":            backup("gone"),
		"not the id":              r.Restore(ctx, "--help", dir, nil),
		"no part 0 of 7":          r.Check(ctx, 0, 7),
		"RESTIC_PASSWORD_COMMAND": Repository{Location: dir, Password: "p", Env: map[string]string{"RESTIC_PASSWORD_COMMAND": "true"}}.Prune(ctx),
	} {
		wantError(t, err, KindOther, words)
	}
}

func TestResticInheritsProxySettingsButNotTheAgentsAWSProfile(t *testing.T) {
	t.Setenv("AWS_PROFILE", "agent")
	t.Setenv("HTTPS_PROXY", "proxy.invalid")
	env := Repository{}.environ("")
	if slices.Contains(env, "AWS_PROFILE=agent") || !slices.Contains(env, "HTTPS_PROXY=proxy.invalid") {
		t.Error(env)
	}
}

func TestErrorsHaveNoSecret(t *testing.T) {
	for _, location := range []string{
		"rest:https://ann:hunter2@host/a", "rest:https://ann:hunt%65r2@host/a", "rest:https://hunter2@host/a",
		"s3:ann:hunter2@host/a", "sftp://ann:hunter2@host/a", "rclone::s3,secret_access_key=hunter2:a",
	} {
		r := Repository{Location: location, Password: "sesame", Env: map[string]string{"KEY": "swordfish"}}
		got := r.annotateAndRedact("check", &Error{Cause: location + " hunter2\n\x1bsesame swordfish via http://bob:letmein@proxy"}).Error()
		for _, secret := range []string{"hunt", "sesame", "swordfish", "letmein", "\n", "\x1b"} {
			if strings.Contains(got, secret) {
				t.Errorf("%q has %q", got, secret)
			}
		}
	}
}

func TestErrorsShowTheRepositoryAliasAndRedactItsLocation(t *testing.T) {
	for _, c := range []struct{ location, cause, want string }{
		{"/mnt/my backups/", "stat /mnt/my backups//config: no such file", "stat ***: no such file"},
		{"/var/backups", "restic cannot read a file: /var/lib/a", "restic cannot read a file: /var/lib/a"},
		{
			"rest:https://ann:hunter2@nas.test:8000/shop/",
			`Head "https://nas.test:8000/shop/config": dial tcp 192.0.2.1:8000: connection refused`, `Head "***": dial tcp ***: connection refused`,
		},
		{"s3:s3.test/backups/shop", "no backups on arn:aws:s3:::backups; lookup backups.s3.test on [2001:db8::1]:53", "no backups on ***; lookup *** on ***"},
		{"sftp:ann@nas:/srv/restic", "ann@nas: Permission denied; restic: open /srv/restic/keys", "***: Permission denied; restic: open ***"},
		{"sftp://ann@[2001:db8::2]:2222/store", "connect to host 2001:db8::2; open store/keys", "connect to host ***; open ***"},
		{"b2:bucket:shop", "bucket not found since 2020-01-01 10:00:00", "*** not found since 2020-01-01 10:00:00"},
	} {
		r := Repository{Location: c.location, Alias: "target nas"}
		if got, want := r.annotateAndRedact("check", &Error{Cause: c.cause}).Error(), "check target nas: "+c.want; got != want {
			t.Errorf("%s: got %q, want %q", c.location, got, want)
		}
	}
}

func TestSSHArgumentsAreDerivedFromAnSFTPLocation(t *testing.T) {
	for location, want := range map[string]string{
		"sftp:host:/a":               "-s -- host sftp",
		"sftp:ann@corp@host:a@b":     "-l ann@corp -s -- host sftp",
		"sftp://ann@[::1]:2222//a b": "-p 2222 -l ann -s -- ::1 sftp",
	} {
		if got, err := sshTarget(location); got != want {
			t.Errorf("%s: got %q, %v", location, got, err)
		}
	}
}

func TestLongRetriesStopRestic(t *testing.T) {
	for line, want := range map[string]Kind{
		"Save(<data/0a>) returned error, retrying after 1m2.5s: unexpected HTTP response (500)":         KindUnreachable,
		"Save(<data/0a>) returned error, retrying after 21s: write /a/data/0a: no space left on device": KindFull,
		"Load(<data/0a>, 0, 0) returned error, retrying after 21s: The specified key does not exist.":   KindDamaged,
	} {
		c := stderrLog{longestWait: maxRetryWait}
		if err := c.add([]byte("Save(<data/0a>) returned error, retrying after 552.3ms: connection reset")); err != nil {
			t.Errorf("a first retry gives %v", err)
		}
		if err := c.add([]byte(line)); err == nil || err.Kind != want {
			t.Errorf("%s: got %#v", line, err)
		}
	}
}

func TestMissingBucketIsNoRepository(t *testing.T) {
	c := stderrLog{longestWait: maxProbeRetryWait}
	err := c.add([]byte("Stat(<config/>) returned error, retrying after 1.2s: Stat: The specified bucket does not exist"))
	if err == nil || !err.noRepository {
		t.Errorf("got %#v", err)
	}
}

func TestSSHThatExitsSilentlyIsReported(t *testing.T) {
	err := classifyStderr([]string{"Fatal: unable to start the sftp session, error: read |0: file already closed"})
	wantError(t, err, KindUnreachable, "known hosts")
}

// recover has no backup target to hold the key, so the advice must name both places.
func TestUnknownSSHHostKeyErrorNamesBothKnownHostsLocations(t *testing.T) {
	err := classifyStderr([]string{
		"subprocess ssh: Host key verification failed.",
		"Fatal: unable to start the sftp session, error: server unexpectedly closed connection: unexpected EOF",
	})
	wantError(t, err, KindDenied, "verify the key", "known_hosts of the backup target", "root's ~/.ssh/known_hosts")
}

func TestOutputIsBounded(t *testing.T) {
	var c stderrLog
	w := lineWriter{maxLen: 10, onLine: func(line []byte) { c.add(line) }}
	w.Write([]byte("first\n" + strings.Repeat(strings.Repeat("x", 100)+"\n", 1000) + "la"))
	w.Write([]byte("st\n"))
	if len(c.lines) != keptLines || c.lines[0] != "first" || len(c.lines[1]) != 10 || c.lines[keptLines-1] != "last" {
		t.Error(c.lines)
	}
}
