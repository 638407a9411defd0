//go:build linux

package restic

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Kind is the class of a failure.
type Kind int

// The kinds of failures.
const (
	KindOther       Kind = iota
	KindMissing          // restic is not installed
	KindPassword         // the password opens no key
	KindLocked           // another restic holds a lock that is not stale
	KindUnreachable      // the storage does not answer, or its directory is missing
	KindDenied           // the storage refuses the credentials, or is not the expected server
	KindDamaged          // the repository has lost or changed data
	KindFull             // a disk or a quota is full
	KindLost             // a Known repository is missing, or another one is in its place
)

// Error is a failed operation. Its text is one line and has no secret.
type Error struct {
	Kind       Kind
	Op         string
	Repository string // without credentials
	Cause      string
	Remedy     string

	err        error // of a context that has ended
	absent     bool  // the storage answers, and has no repository
	incomplete bool  // a backup could not read a file
	lockless   bool  // restic could not take its lock
	expired    bool  // the lock in its way is older than lockExpiry
	kept       bool  // the storage refuses to remove a file; restic may report success
}

func (e *Error) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("%s %s: %s; %s", e.Op, e.Repository, e.Cause, e.Remedy), "; ")
}

// Unwrap returns the error of the context, if that has ended the operation.
func (e *Error) Unwrap() error { return e.err }

const (
	remedyReach   = "check the address, the network and that the server runs"
	remedySource  = "check the file and its disk, and back up again"
	remedyUnknown = "try the same with restic itself"
)

// failed completes an error for the caller. Every error leaves the package through it.
func (r Repository) failed(op string, e *Error) error {
	if e == nil {
		return nil
	}
	location, _ := r.splitLocation()
	e.Op, e.Repository, e.Cause, e.Remedy = op, oneLine(location), oneLine(r.redact(e.Cause)), oneLine(e.Remedy)
	return e
}

// oneLine removes control characters, and the middle of a long text: causes end with the reason.
func oneLine(s string) string {
	const half = 200
	s = strings.Join(strings.FieldsFunc(s, func(c rune) bool { return !unicode.IsPrint(c) || c == ' ' }), " ")
	if len(s) > 2*half {
		s = s[:half] + "…" + s[len(s)-half:]
	}
	return strings.ToValidUTF8(s, "")
}

// signs are the words of restic, ssh and the servers, the most specific first. restic has exit codes
// for only a few causes, and only since 0.17.
var signs = []struct {
	words         *regexp.Regexp
	kind          Kind
	cause, remedy string // without a cause, restic's line is the cause
}{
	{regexp.MustCompile(`wrong password or no key found`), KindPassword,
		"the password is wrong", "set the password with which the repository was initialised"},
	{regexp.MustCompile(`config or key \w+ is damaged|repository already contains keys`), KindDamaged,
		"a key does not fit the repository's config, as after two hosts have initialised it at once",
		"if the repository is new, empty it and back up from one host first; otherwise see restic's troubleshooting guide"},
	{regexp.MustCompile(`(?i)no space left|quota exceeded|insufficient storage|StorageFull|minimum free|response \(507\)`), KindFull,
		"", "free some space, or keep fewer snapshots and prune"},
	{regexp.MustCompile(`Host key verification failed`), KindDenied,
		"the server's host key is unknown or has changed", "set the known hosts to the server's verified key, as ssh-keyscan prints it"},
	{regexp.MustCompile(`x509: `), KindDenied, "", "check the server's name, and install its authority's certificate on this host"},
	{regexp.MustCompile(`(?i)permission denied|access ?denied|unauthorized|forbidden|response \(40[13]\)|access key id|signature we calculated|read-only file system|load key|no credentials found`), KindDenied,
		"", "check the credentials and their rights"},
	{regexp.MustCompile(`(?i)dial tcp|connection (refused|reset|lost|closed|timed out)|no such host|no route to host|network is unreachable|could not resolve|i/o timeout|handshake timeout|server unexpectedly closed|service unavailable|bad gateway|": EOF`), KindUnreachable,
		"", remedyReach},
	{regexp.MustCompile(`unable to start the sftp session`), KindUnreachable, // restic may end before it has passed on ssh's words
		"ssh has ended without a session", "check the address, the SSH key and the known hosts"},
	{regexp.MustCompile(`(?i)repository contains errors|ciphertext verification failed|does not match|invalid data returned|not found in (index|repository)|Load\(<.*(no such file|not exist)`), KindDamaged,
		"", "run `restic check --read-data`, and follow restic's troubleshooting guide"},
	{regexp.MustCompile(`(?i)no matching ID found`), KindOther, "", "take an id from the list of snapshots"},
}

var (
	lockHolder = regexp.MustCompile(`already locked (?:exclusively )?by (PID \d+ on \S*)(?s:.*?lock was created at ([\d-]+ [\d:]+)(?: \((\S+) ago\))?)?`)
	noConfig   = regexp.MustCompile(`(?i)repository does not exist|(unable to open config file: |^Stat\(<config/>\)).*(no such file|(config/>|key|bucket|file|object) does(n't| not) exist|(blob|object )not ?found|: 404\b)`)
)

// classify explains a failure by the lines that restic wrote to its standard error.
func classify(lines []string) *Error {
	all := strings.Join(lines, "\n")
	if m := lockHolder.FindStringSubmatch(all); m != nil {
		age, _ := time.ParseDuration(m[3])
		return &Error{Kind: KindLocked, lockless: true, expired: age > lockExpiry,
			Cause:  fmt.Sprintf("%s has held a lock since %s UTC", m[1], cmp.Or(m[2], "an unknown time")),
			Remedy: "try again later: a dead process's lock expires after 30 minutes; if no restic uses the repository, run `restic unlock --remove-all`"}
	}
	e := &Error{Cause: "restic gave no reason", Remedy: remedyUnknown, lockless: strings.Contains(all, "unable to create lock")}
	for _, sign := range signs {
		if i := slices.IndexFunc(lines, sign.words.MatchString); i >= 0 {
			e.Kind, e.Cause, e.Remedy = sign.kind, cmp.Or(sign.cause, plain(lines[i])), sign.remedy
			return e
		}
	}
	if noConfig.MatchString(all) {
		return &Error{Cause: "there is no repository", Remedy: "check the location", absent: true}
	}
	if len(lines) > 0 {
		i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "Fatal: ") })
		if i < 0 {
			i = len(lines) - 1
		}
		e.Cause = plain(lines[i])
	}
	return e
}

var wrapping = regexp.MustCompile(`Fatal: |^subprocess \w+: |^ignoring error for |unable to open config file: | returned error, retrying after [^:]*`)

func plain(line string) string {
	return strings.TrimSuffix(strings.TrimSpace(wrapping.ReplaceAllString(line, "")), ".")
}
