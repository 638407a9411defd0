package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// trials runs targets of make one after the other, and reports whether all have passed on the
// present sources. Below bin/trials it keeps the log of each target, and a record of each pass. A
// target with such a record does not run again, so an interrupted run resumes.
func (r runner) trials(ctx context.Context, targets []string) (passed bool) {
	sources, err := r.sources(ctx)
	dir := filepath.Join(r.dir, "bin", "trials", sources)
	if err == nil {
		err = os.MkdirAll(dir, 0o755)
	}
	if err != nil {
		r.report.print(fmt.Sprintf("begin the trials: %v\n", err))
		return false
	}
	r.report.print(fmt.Sprintf("trials of %s; the logs are in %s\n", sources, dir))
	passed = true
	for _, target := range targets {
		r.report.print(fmt.Sprintf("%-12s", target))
		result, err := r.trial(ctx, target, filepath.Join(dir, target))
		switch {
		case ctx.Err() != nil:
			r.report.print("interrupted; the same command resumes here\n")
			return false
		case err != nil:
			passed, result = false, fmt.Sprintf("FAIL: %v\n", err)
		}
		r.report.print(result)
	}
	return passed
}

// notRun matches the lines of go test -v for a test that skipped, and for a pattern without a test.
var notRun = regexp.MustCompile(`(?m)--- SKIP: \S+|^ok .*\[no tests to run\]`)

// trial returns the record of a target's pass, and runs the target if there is none.
func (r runner) trial(ctx context.Context, target, path string) (string, error) {
	if record, err := os.ReadFile(path + ".passed"); err == nil {
		return string(record), nil
	}
	log, err := os.Create(path + ".log")
	if err != nil {
		return "", err
	}
	cmd := r.command(ctx, "make", "--no-print-directory", target)
	cmd.Stdout, cmd.Stderr = log, log
	c, err := measure(cmd)
	text, readErr := os.ReadFile(log.Name())
	if err = errors.Join(err, readErr, log.Close()); err == nil && notRun.Match(text) {
		err = fmt.Errorf("a test did not run (%s)", notRun.Find(text))
	}
	if err != nil {
		return "", fmt.Errorf("%w; see %s", err, log.Name())
	}
	record := fmt.Sprintf("passed at %s in %s, CPU %s\n", time.Now().Format(time.DateTime), c.wall.Round(time.Second), c.cpu.Round(time.Second))
	return record, os.WriteFile(path+".passed", []byte(record), 0o644)
}

// sources names the commit, followed by a digest of the changes that are not committed.
func (r runner) sources(ctx context.Context) (string, error) {
	commit, err := r.output(ctx, "git", "rev-parse", "--short=8", "HEAD")
	if err != nil {
		return "", err
	}
	changes, err := r.output(ctx, "sh", "-ec", "git diff --binary HEAD; git ls-files --others --exclude-standard | git hash-object --stdin-paths")
	if changes != "" {
		commit += fmt.Sprintf("+%.4x", sha256.Sum256([]byte(changes)))
	}
	return commit, err
}
