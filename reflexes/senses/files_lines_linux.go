package senses

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/ganglion-mesh/ganglion/reflexes"
)

// Log files are polled. inotify would wake the agent for each line, and misses repointed links and network file systems.
// A slow poll is followed by a pause of logPollPause times its duration.
const (
	minLogInterval = 250 * time.Millisecond
	maxLogInterval = 2 * time.Second
	logPollPause   = 9
)

const (
	// maxRotatedLogs is how many former files of one path stay open, because their writer may still append to them.
	maxRotatedLogs = 2
	// maxClosedLogs is how many closed files a sense recognises.
	maxClosedLogs = 256
	// deletedLogTimeout is how long a deleted file stays open without a write. Its disk space is free only afterwards.
	deletedLogTimeout = 5 * time.Second
	// fileClockStep is how far the timestamp of a file can lag behind the clock.
	fileClockStep = 20 * time.Millisecond
)

// logFollower holds the state of one call of Files.Run with FilesConfig.Match.
type logFollower struct {
	fileReporter
	files  []*logFile // one for each inode, however many paths lead to it
	buffer []byte

	began  time.Time      // when the first poll began; zero during that poll
	closed []fileIdentity // the last files that were closed, and may return to a path

	reportedCounting reflexes.Value // whether sense.count is known
}

func newLogFollower(f *Files, emit Emit) *logFollower {
	return &logFollower{fileReporter: fileReporter{Files: f, emit: emit}, buffer: make([]byte, maxLogLine)}
}

// countMatchingLines is Run for a sense with FilesConfig.Match.
func (f *Files) countMatchingLines(ctx context.Context, emit Emit) {
	l := newLogFollower(f, emit)
	defer l.closeFiles(func(*logFile) bool { return true })
	poll, ageDue := time.NewTimer(0), time.NewTimer(0)
	defer poll.Stop()
	defer ageDue.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-poll.C:
			began := time.Now()
			l.poll(began)
			pause := min(logPollPause*time.Since(began), maxLogInterval)
			poll.Reset(max(pause, untilNextTick(f.cfg.Now(), minLogInterval)))
		case <-f.readersChanged:
			f.reportAge(emit, ageDue)
		case <-ageDue.C:
			f.reportAge(emit, ageDue)
		}
	}
}

// poll counts the new lines of all open files, and then opens the files that have appeared at the paths. In this order, the
// lines of a rotated file are counted before those of its successor.
func (l *logFollower) poll(now time.Time) {
	problem := ""
	note := func(path string, err error) {
		if failed, ok := errors.AsType[*fs.PathError](err); ok {
			err = failed.Err // its path begins with FilesConfig.Root
		}
		if problem == "" && err != nil {
			problem = fmt.Sprintf("read lines of %s: %v", path, err)
		}
	}

	isCounting := false
	for _, file := range l.files {
		n, err := file.countNewMatches(l.cfg.Match, l.buffer, now)
		if note(file.path, err); n > 0 {
			l.reportEvents(file.path, n)
		}
		isCounting = isCounting || err == nil
	}
	for _, path := range l.cfg.Paths {
		opened, err := l.followPath(path, now)
		note(path, err)
		isCounting = isCounting || opened
	}
	l.closeFormerFiles(now)
	if l.began.IsZero() {
		l.began = now
	}

	l.reportCounting(isCounting || problem == "")
	l.reportExistence()
	l.reportProblem(problem)
}

// followPath opens the file at a path, unless it is open already or does not exist. A file that is older than the sense, or
// that was read before, is read from its end.
func (l *logFollower) followPath(path string, now time.Time) (opened bool, err error) {
	current := fingerprintOf(l.cfg.Root + path)
	l.seen[path] = current
	switch {
	case !current.exists, l.findOpenFile(current) != nil:
		return false, nil
	case l.cfg.Refusal != nil:
		return false, l.cfg.Refusal
	}

	file, err := openLogFile(l.cfg.Root+path, now)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, err
	case l.findOpenFile(file.seen) != nil: // the path has changed again
		return false, file.Close()
	}

	file.path = path
	if l.began.IsZero() || file.timeSinceCreation() > time.Since(l.began)+fileClockStep || slices.Contains(l.closed, file.identity) {
		file.moveTo(file.seen.size)
	} else {
		file.skipKnownContent(l.marksAt(path), l.buffer)
	}
	l.files = append(l.files, file)
	return true, nil
}

func (l *logFollower) findOpenFile(at fingerprint) *logFile {
	for _, file := range l.files {
		if file.seen.isSameFile(at) {
			return file
		}
	}
	return nil
}

// marksAt returns the marks of the file that was last opened at a path.
func (l *logFollower) marksAt(path string) (marks contentMarks) {
	for _, file := range l.files {
		if file.path == path {
			marks = file.marks
		}
	}
	return marks
}

// closeFormerFiles closes the files to which no path leads and no writer is likely to append.
func (l *logFollower) closeFormerFiles(now time.Time) {
	var former []*logFile
	for _, file := range l.files {
		if !slices.ContainsFunc(l.cfg.Paths, func(path string) bool { return file.seen.isSameFile(l.seen[path]) }) {
			former = append(former, file)
		}
	}
	if len(former) == 0 {
		return
	}

	slices.SortStableFunc(former, func(a, b *logFile) int { return b.writtenAt.Compare(a.writtenAt) })
	kept := map[string]int{}
	var ended []*logFile
	for _, file := range former {
		switch {
		case file.isDeleted && now.Sub(file.writtenAt) >= deletedLogTimeout:
		case kept[file.path] < maxRotatedLogs:
			kept[file.path]++
			continue
		case !file.isDeleted:
			l.closed = append(l.closed[max(0, len(l.closed)+1-maxClosedLogs):], file.identity)
		}
		ended = append(ended, file)
	}
	l.closeFiles(func(file *logFile) bool { return slices.Contains(ended, file) })
}

func (l *logFollower) closeFiles(hasEnded func(*logFile) bool) {
	l.files = slices.DeleteFunc(l.files, func(file *logFile) bool {
		if !hasEnded(file) {
			return false
		}
		file.Close()
		return true
	})
}

// reportCounting emits sense.count at the start, and makes it Unknown while no file can be read. A file that cannot be read
// is not a silent one.
func (l *logFollower) reportCounting(isCounting bool) {
	if reflexes.Bool(isCounting) == l.reportedCounting {
		return
	}
	l.reportedCounting = reflexes.Bool(isCounting)

	count := reflexes.Int(l.count)
	if !isCounting {
		l.count, count = 0, reflexes.Value{} // the engine counts from 0 after an Unknown
	}
	l.emit([]reflexes.Reading{newReading(reflexes.SenseCount, l.target, count, l.cfg.Now())})
}

// openRegularFile opens a file for reading. It never opens a FIFO or a device, for which that may block or have an effect.
func openRegularFile(path string) (*os.File, error) {
	handle, err := os.OpenFile(path, unix.O_PATH, 0)
	if err != nil {
		return nil, err
	}
	defer handle.Close()

	switch info, err := handle.Stat(); {
	case err != nil:
		return nil, err
	case info.IsDir():
		return nil, errors.New("it is a directory; with match, name each log file in files")
	case !info.Mode().IsRegular():
		return nil, errors.New("it is no regular file; name a log file in files")
	}
	return os.OpenFile("/proc/self/fd/"+strconv.Itoa(int(handle.Fd())), os.O_RDONLY|unix.O_NONBLOCK, 0)
}
