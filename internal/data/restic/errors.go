//go:build linux

package restic

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/ganglion-mesh/ganglion/internal/lib/clip"
	"github.com/ganglion-mesh/ganglion/internal/lib/lazyregexp"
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
	KindLost             // a repository that was opened before is missing, or was replaced by another
)

// Error describes a failed restic operation. Its text is one line and contains no secret.
type Error struct {
	Kind       Kind
	Op         string
	Repository string // location of the repository without credentials, or its alias
	Cause      string
	Remedy     string

	err            error // the context's error, if the context has ended the operation
	noRepository   bool  // the storage answers, and has no repository
	incomplete     bool  // a backup could not read a file
	removalRefused bool  // the storage refuses to remove a file; restic may report success
}

func (e *Error) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("%s %s: %s; %s", e.Op, e.Repository, e.Cause, e.Remedy), "; ")
}

// Unwrap returns the context's error if the context has ended the operation, and otherwise nil.
func (e *Error) Unwrap() error { return e.err }

const (
	remedyReach   = "check the address, the network and that the server runs"
	remedySource  = "check the file and its disk, and back up again"
	remedyDamaged = "run `restic check --read-data`, and follow restic's troubleshooting guide"
	remedyUnknown = "try the same with restic itself"

	causePassword  = "the password is wrong"
	remedyPassword = "set the password with which the repository was initialised"
	remedyRemoval  = "allow the removal of files, or declare the target with append_only = true"
)

// annotateAndRedact adds the operation and the repository to e, and removes secrets from it. Every error leaves the package
// through it. It returns nil for nil.
func (r Repository) annotateAndRedact(op string, e *Error) error {
	if e == nil {
		return nil
	}
	location, _ := r.maskLocationCredentials()
	location = cmp.Or(r.Alias, location)
	e.Op, e.Repository, e.Cause, e.Remedy = op, oneLine(location), oneLine(r.redact(e.Cause)), oneLine(e.Remedy)
	return e
}

// oneLine turns an error message into a single line without control characters. A long message is shortened in the middle,
// because the root cause is usually at the end.
func oneLine(s string) string {
	s = strings.Join(strings.FieldsFunc(s, func(c rune) bool { return !unicode.IsPrint(c) || c == ' ' }), " ")
	return clip.Valid(clip.Middle(s, 400))
}

// errorPatterns maps the messages of restic, ssh and the storage servers to kinds of failures, the most specific first.
// Matching text is necessary because restic has exit codes for only a few causes, and only since 0.17. A message that matches
// no pattern still fails the operation, with a less specific remedy.
var errorPatterns = []struct {
	words         func() *regexp.Regexp
	kind          Kind
	cause, remedy string // if cause is empty, the matching line of restic's output is used
}{
	{lazyregexp.New(`wrong password or no key found`), KindPassword, causePassword, remedyPassword},
	{lazyregexp.New(`config or key \w+ is damaged|repository already contains keys`), KindDamaged,
		"a key does not fit the repository's config, as after two hosts have initialised it at once",
		"if the repository is new, empty it and back up from one host first; otherwise see restic's troubleshooting guide"},
	{lazyregexp.New(`(?i)no space left|quota exceeded|insufficient storage|StorageFull|minimum free|response \(507\)`), KindFull,
		"", "free some space, or keep fewer snapshots and prune"},
	{lazyregexp.New(`Host key verification failed`), KindDenied,
		"the server's host key is unknown or has changed",
		"verify the key that ssh-keyscan prints, and put it into known_hosts of the backup target; for recover, into root's ~/.ssh/known_hosts"},
	{lazyregexp.New(`x509: `), KindDenied, "", "check the server's name, and install its CA's certificate on this host"},
	{lazyregexp.New(`(?i)permission denied|access ?denied|unauthorized|forbidden|response \(40[13]\)|access key id|signature we calculated|read-only file system|load key|no credentials found`), KindDenied,
		"", "check the credentials and their rights"},
	{lazyregexp.New(`(?i)dial tcp|connection (refused|reset|lost|closed|timed out)|no such host|no route to host|network is unreachable|could not resolve|i/o timeout|handshake timeout|server unexpectedly closed|service unavailable|bad gateway|": EOF`), KindUnreachable,
		"", remedyReach},
	{lazyregexp.New(`unable to start the sftp session`), KindUnreachable, // restic may exit before it has passed on ssh's message
		"ssh has ended without a session", "check the address, the SSH key and the known hosts"},
	{lazyregexp.New(`(?i)repository contains errors|ciphertext verification failed|does not match|invalid data returned|not found in (index|repository)|Load\(<.*(no such file|not exist)`), KindDamaged,
		"", remedyDamaged},
	{lazyregexp.New(`(?i)no matching ID found`), KindOther, "", "take an id from the list of snapshots"},
}

var (
	lockHolder = lazyregexp.New(`already locked (?:exclusively )?by (PID \d+ on \S*)(?s:.*?lock was created at ([\d-]+ [\d:]+))?`)
	noConfig   = lazyregexp.New(`(?i)repository does not exist|(unable to open config file: |^Stat\(<config/>\)).*(no such file|(config/>|key|bucket|file|object) does(n't| not) exist|(blob|object )not ?found|: 404\b)`)
)

// classifyStderr explains a failure by the lines that restic wrote to its standard error.
func classifyStderr(lines []string) *Error {
	all := strings.Join(lines, "\n")
	if lockHolder().MatchString(all) {
		return lockedError(all)
	}

	e := &Error{Cause: "restic gave no reason", Remedy: remedyUnknown}
	for _, sign := range errorPatterns {
		if i := slices.IndexFunc(lines, sign.words().MatchString); i >= 0 {
			e.Kind, e.Cause, e.Remedy = sign.kind, cmp.Or(sign.cause, stripNoise(lines[i])), sign.remedy
			return e
		}
	}

	if noConfig().MatchString(all) {
		return noRepositoryError()
	}
	if len(lines) > 0 {
		i := slices.IndexFunc(lines, func(line string) bool { return strings.HasPrefix(line, "Fatal: ") })
		if i < 0 {
			i = len(lines) - 1
		}
		e.Cause = stripNoise(lines[i])
	}
	return e
}

func noRepositoryError() *Error {
	return &Error{Cause: "there is no repository", Remedy: "check the location", noRepository: true}
}

// lockedError returns the error for a locked repository. It names the holder of the lock, if restic's message does.
func lockedError(message string) *Error {
	e := &Error{Kind: KindLocked, Cause: "another restic holds a lock",
		Remedy: "try again later: a dead process's lock expires after 30 minutes; if no restic uses the repository, run `restic unlock --remove-all`"}
	if m := lockHolder().FindStringSubmatch(message); m != nil {
		e.Cause = fmt.Sprintf("%s has held a lock since %s UTC", m[1], cmp.Or(m[2], "an unknown time"))
	}
	return e
}

var noisePattern = lazyregexp.New(`Fatal: |^subprocess \w+: |^ignoring error for |unable to open config file: | returned error, retrying after [^:]*`)

func stripNoise(line string) string {
	return strings.TrimSuffix(strings.TrimSpace(noisePattern().ReplaceAllString(line, "")), ".")
}
