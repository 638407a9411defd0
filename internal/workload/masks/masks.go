// Package masks hides the values of secrets in the output of copies. The agent uses it for logs and events, and the
// collector for the journal.
package masks

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
)

const (
	// minMasked is the length of the shortest text that is masked. Shorter ones occur by chance, and masking those would
	// reveal the value.
	minMasked = 6
	// maxFormer limits how many fingerprints of replaced secrets are kept for each app. They keep old values redacted in
	// older logs.
	maxFormer = 1024
)

// Fingerprint recognises one line of a secret value without containing it. Output is masked line by line.
type Fingerprint struct {
	Name   string `json:"name"` // name of the secret, shown in place of the redacted text
	Length int    `json:"length"`
	Bucket byte   `json:"bucket"`
	Sum    uint64 `json:"sum"`
}

// Redactor hides the secret values of one app in its output, even after the host has dropped the values. It is immutable.
type Redactor struct {
	salt    []byte
	lines   []Fingerprint      // fingerprints of the lines to mask, oldest first
	buckets [256][]Fingerprint // indexed by bucketOf; longest first, so a value that starts with another is masked whole
}

// New returns a Redactor that hides nothing yet.
func New() *Redactor { return newRedactor([]byte(rand.Text()), nil) }

func newRedactor(salt []byte, lines []Fingerprint) *Redactor {
	m := &Redactor{salt: salt, lines: lines}
	for _, f := range slices.SortedStableFunc(slices.Values(lines), func(a, b Fingerprint) int { return b.Length - a.Length }) {
		if f.Length >= minMasked {
			m.buckets[f.Bucket] = append(m.buckets[f.Bucket], f)
		}
	}
	return m
}

// bucketOf returns an 8-bit hash of the beginning of text. More bits would help to guess a value.
func bucketOf(text string) (b byte) {
	for i := range minMasked {
		b = 31*b + text[i]
	}
	return b
}

func saltedHash(salt []byte, line string) uint64 {
	sum := sha256.Sum256(append(append(make([]byte, 0, 128), salt...), line...))
	return binary.BigEndian.Uint64(sum[:])
}

// Fingerprints returns the fingerprints of a value's lines. They are valid for r and its successors.
func (r *Redactor) Fingerprints(name string, value []byte) (list []Fingerprint) {
	for raw := range bytes.Lines(value) {
		if line := string(bytes.TrimSpace(raw)); len(line) >= minMasked {
			list = append(list, Fingerprint{name, len(line), bucketOf(line), saltedHash(r.salt, line)})
		}
	}
	return list
}

// WithCurrentSecrets returns a redactor that hides the app's current secrets, given by their fingerprints. It still
// hides earlier values too, up to the limit maxFormer. If nothing changes, it returns the receiver.
func (r *Redactor) WithCurrentSecrets(current []Fingerprint) *Redactor {
	isCurrent := make(map[Fingerprint]bool, len(current))
	for _, f := range current {
		isCurrent[f] = true
	}
	former := slices.DeleteFunc(slices.Clone(r.lines), func(f Fingerprint) bool { return isCurrent[f] })
	if lines := append(former[max(0, len(former)-maxFormer):], current...); len(current) > 0 && !slices.Equal(lines, r.lines) {
		return newRedactor(r.salt, lines)
	}
	return r
}

// Redact returns text with each secret replaced by its name. A nil Redactor hides nothing.
func (r *Redactor) Redact(text string) string {
	if r == nil || len(r.lines) == 0 {
		return text
	}
	var out strings.Builder
	out.Grow(len(text))
	for line := range strings.Lines(text) {
		for i := r.nextCandidate(line, 0); i >= 0; i = r.nextCandidate(line, i+1) {
			if f, ok := r.match(line[i:]); ok {
				out.WriteString(line[:i] + "[secret " + f.Name + "]")
				line, i = line[i+f.Length:], -1
			}
		}
		out.WriteString(line)
	}
	return out.String()
}

// nextCandidate returns the first index, from i on, whose bucket has fingerprints, or -1. It rolls the hash of bucketOf
// along the line, because a search of logs passes each kept byte through here.
func (r *Redactor) nextCandidate(line string, i int) int {
	const leavingWeight = 31 * 31 * 31 * 31 * 31 * 31 % 256 // 31 to the power of minMasked
	if i+minMasked > len(line) {
		return -1
	}
	for bucket := bucketOf(line[i:]); len(r.buckets[bucket]) == 0; i++ {
		if i+minMasked == len(line) {
			return -1
		}
		bucket = 31*bucket + (line[i+minMasked] - leavingWeight*line[i])
	}
	return i
}

// match returns the fingerprint of the secret line with which text begins, if there is one.
func (r *Redactor) match(text string) (Fingerprint, bool) {
	length, sum := 0, uint64(0)
	for _, f := range r.buckets[bucketOf(text)] {
		if f.Length > len(text) {
			continue
		}
		if f.Length != length {
			length, sum = f.Length, saltedHash(r.salt, text[:f.Length])
		}
		if sum == f.Sum {
			return f, true
		}
	}
	return Fingerprint{}, false
}
