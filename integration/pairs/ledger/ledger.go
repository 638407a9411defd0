// Package ledger is the program of the apps in package pairs. It numbers, flushes and acknowledges
// its writes.
package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	// Every is the time between two writes.
	Every = 200 * time.Millisecond
	// Suffix ends the name of a ledger's file.
	Suffix = ".ledger"
	// Spool names a volume without a ledger. It has one file in the first seconds of each run.
	Spool = "spool"

	// Seal is the content of a file beside each ledger. It is written once, so no round of a mirror sends it again.
	Seal = "written before the ledger\n"
	// SealSuffix follows the name of the ledger in the name of that file.
	SealSuffix = ".seal"

	spooled = 12 * time.Second
	width   = 8 // of a line; it divides a block, so a full disk tears no line
)

// Witness keeps the record of one run outside of the mesh.
type Witness interface {
	// Begin returns the number of the write that follows last in a volume. An empty ledger ends with 0. The result is 0 if no
	// client reaches the copy, which then writes nothing.
	Begin(volume string, last int) int
	// Acknowledge records that a write is on disk.
	Acknowledge(write int)
	// Unsealed records that a volume has a ledger, and that its seal is missing or wrong.
	Unsealed(volume string)
}

// Run is one run of a copy.
type Run struct {
	Copy      string            // as in db/0
	Volumes   map[string]string // directories by name
	Witness   Witness
	Behaviour Behaviour

	ticks      time.Duration
	begun      time.Time
	hangs      bool   // no client has reached the last write
	missingDir string // a directory that the run has yet to make
}

// File returns the name of a copy's ledger in each of its volumes.
func File(copy string) string { return strings.ReplaceAll(copy, "/", ".") + Suffix }

// Tick writes once to each volume. A write that fails is not acknowledged.
func (r *Run) Tick() {
	if r.ticks == 0 {
		r.begun = time.Now()
	}
	if r.missingDir != "" && os.MkdirAll(r.missingDir, 0o755) == nil {
		r.missingDir = ""
	}

	for volume, dir := range r.Volumes {
		switch {
		case volume != Spool:
			r.append(volume, filepath.Join(dir, File(r.Copy)))
		case r.ticks == 0:
			os.WriteFile(filepath.Join(dir, "job"), nil, 0o644)
		case r.ticks == spooled/Every:
			os.Remove(filepath.Join(dir, "job"))
		}
	}
	r.ticks++
}

func (r *Run) append(volume, path string) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o644)
	if err != nil {
		return
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return
	}
	if !Sealed(path) {
		if info.Size() > 0 {
			r.Witness.Unsealed(volume)
		}
		if seal(path) != nil {
			return
		}
	}

	last, line := 0, make([]byte, width)
	if info.Size() > 0 {
		if _, err := f.ReadAt(line, info.Size()-width); err != nil {
			return
		}
		last = Parse(line)[0]
	}
	write := r.Witness.Begin(volume, last)
	if r.hangs = write == 0; r.hangs {
		return
	}
	if _, err := fmt.Fprintf(f, "%0*d\n", width-1, write); err == nil && f.Sync() == nil {
		os.Chtimes(path, time.Time{}, time.Now()) // the kernel knows no virtual time
		r.Witness.Acknowledge(write)
	}
}

// The commands of a backup by a dump.
const (
	Dump = "dump"
	Load = "load"
)

// RunCommand writes the ledger at path to out, or replaces it by in.
func RunCommand(command, path string, in io.Reader, out io.Writer) error {
	if command == Dump {
		content, err := os.ReadFile(path)
		if err == nil {
			_, err = out.Write(content)
		}
		return err
	}

	content, err := io.ReadAll(in)
	if err != nil {
		return err
	}
	return errors.Join(seal(path), writeDurably(path, content))
}

// Sealed reports whether the ledger at path has its seal.
func Sealed(path string) bool {
	content, _ := os.ReadFile(path + SealSuffix)
	return string(content) == Seal
}

func seal(path string) error { return writeDurably(path+SealSuffix, []byte(Seal)) }

func writeDurably(path string, content []byte) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.Write(content); err != nil {
		return err
	}
	defer os.Chtimes(f.Name(), time.Time{}, time.Now())
	return f.Sync()
}

// Parse returns the writes in the content of a ledger. A damaged line counts as 0.
func Parse(content []byte) (writes []int) {
	for line := range bytes.Lines(content) {
		n, _ := strconv.Atoi(string(bytes.TrimSpace(line)))
		writes = append(writes, n)
	}
	return writes
}
