package client

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/lib/filecopy"
	"github.com/ganglion-mesh/ganglion/internal/wire"
)

// CopyOptions are the options of CopyFrom and CopyTo.
type CopyOptions struct {
	// Owners keeps the numeric owners, and the setgid and sticky bits of directories. Copying to this machine then needs
	// root, and copying into a volume needs an app that runs an image.
	Owners bool
}

// CopyFrom copies the file or directory at path in a copy to the local path dest, by the rules of
// cp -r. Target is a copy such as "db/0", or an app with one copy. Path begins with the name of a
// volume, or is the absolute path at which the copy sees the file.
func (c *Client) CopyFrom(ctx context.Context, target, path, dest string, o CopyOptions) error {
	if o.Owners && os.Geteuid() != 0 {
		return api.Invalidf("only root can give files their owners; run the command as root")
	}
	root, name, err := openLocalRoot(dest)
	if err != nil {
		return terminalSafeError{err}
	}
	defer root.Close()
	return c.download(ctx, target, path, "copied", func(r io.Reader) error {
		return filecopy.Unpack(r, root, name, filecopy.Options{Name: filecopy.FirstEntryName(path), Owners: o.Owners})
	})
}

// download fetches the files at a path in a copy, and passes them to the callback as one stream. Progress lines begin with
// the given label.
func (c *Client) download(ctx context.Context, target, path, label string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	answer, err := c.openCpStream(ctx, target, api.CpStart{Path: path}, io.NopCloser(strings.NewReader("")))
	if err != nil {
		return err
	}
	defer answer.Close()
	defer c.showProgress("")
	files := &wire.CpReader{R: answer}
	if err = read(&readMeter{r: files, show: c.byteProgressFunc(label)}); err == nil {
		_, err = io.Copy(io.Discard, files)
	}
	return c.finishFileCopy(ctx, files.End.Skipped, err)
}

// CopyTo is the reverse of CopyFrom. When it returns nil, the files are on the disk of the copy's
// host, and belong to the owner of the directory that they were put into.
func (c *Client) CopyTo(ctx context.Context, source, target, path string, o CopyOptions) error {
	if _, err := os.Stat(source); err != nil {
		return terminalSafeError{err}
	}
	root, name, err := openLocalRoot(source)
	if err != nil {
		return terminalSafeError{err}
	}
	defer root.Close()
	_, err = c.upload(ctx, target, api.CpStart{Path: path, Into: true, Owners: o.Owners}, "copied", func(_ context.Context, w io.Writer) (int, error) {
		return filecopy.Pack(w, root, name, filecopy.FirstEntryName(source))
	})
	return err
}

// packFunc writes files as a stream in the format of filecopy.Pack.
type packFunc func(context.Context, io.Writer) (skipped int, err error)

// upload sends files to a copy. The callback produces the file stream, and progress lines begin with the given label. It
// returns the final frame of the agent's response, if one arrived.
func (c *Client) upload(ctx context.Context, target string, start api.CpStart, label string, pack packFunc) (end api.CpEnd, _ error) {
	call, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	answer, err := c.openCpStream(call, target, start, r)
	if err != nil {
		return end, err
	}
	defer answer.Close()
	defer c.showProgress("")

	ended, frames := make(chan error, 1), &wire.CpReader{R: answer}
	go func() {
		_, err := io.Copy(io.Discard, frames)
		ended <- err
		cancel() // stop the upload: the agent stops reading after an error
	}()

	sent := &writeMeter{w: wire.FrameWriter{W: w, Kind: wire.FrameStdin}, show: c.byteProgressFunc(label)}
	out := bufio.NewWriterSize(sent, 128<<10)
	skipped, err := pack(ctx, out)
	if err != nil && !sent.failed {
		cancel()
		<-ended
		return frames.End, c.finishFileCopy(ctx, 0, err)
	}

	_ = cmp.Or(out.Flush(), wire.WriteFrame(w, wire.FrameStdin, nil), w.Close()) // if this fails, the agent's answer gives the reason
	err = <-ended
	return frames.End, c.finishFileCopy(ctx, skipped, err)
}

// openCpStream starts a file transfer to or from a copy, and returns the response stream. It sends the start frame, followed
// by the body. The body is closed when ctx ends.
func (c *Client) openCpStream(ctx context.Context, target string, start api.CpStart, body io.ReadCloser) (io.ReadCloser, error) {
	agent, err := c.apiClient()
	if err != nil {
		return nil, err
	}
	var first bytes.Buffer
	if err := wire.WriteJSONFrame(&first, wire.FrameStart, start); err != nil {
		return nil, err
	}
	app, n, _ := strings.Cut(target, "/")
	return agent.Cp(ctx, app, n, struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&first, body), body})
}

func (c *Client) byteProgressFunc(label string) func(int64) {
	return func(n int64) { c.showProgress(label + " " + bytesize.Binary(n)) }
}

// finishFileCopy returns the final error of a file transfer. After a success it warns about skipped special files.
func (c *Client) finishFileCopy(ctx context.Context, skipped int, err error) error {
	if err != nil {
		return cmp.Or[error](ctx.Err(), terminalSafeError{err})
	}
	if skipped > 0 {
		c.notifyf(NoticeWarning, "sockets, pipes and devices were left out: %d", skipped)
	}
	return nil
}

// openLocalRoot opens a local path as a root if it is a directory, and else opens its parent directory. It also returns the
// name of the path relative to that root.
func openLocalRoot(path string) (root *os.Root, name string, err error) {
	slash := ""
	if strings.HasSuffix(path, "/") || strings.HasSuffix(path, "/.") {
		slash = "/"
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, "", &fs.PathError{Op: "open", Path: path, Err: err}
	}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		root, err = os.OpenRoot(path)
		return root, ".", err
	}
	path = filepath.Clean(path)
	root, err = os.OpenRoot(filepath.Dir(path))
	return root, filepath.Base(path) + slash, err
}

// writeMeter is a writer that reports its progress every 4 MiB.
type writeMeter struct {
	w        io.Writer
	n, shown int64
	show     func(int64)
	failed   bool
}

func (m *writeMeter) Write(p []byte) (int, error) {
	n, err := m.w.Write(p)
	m.failed = err != nil
	if m.n += int64(n); m.n-m.shown >= 4<<20 {
		m.shown = m.n
		m.show(m.n)
	}
	return n, err
}
