package cli

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/front/credentials"
)

// mesh returns the client of the agent that target returns. It connects at the first call
// that needs an agent.
func (c *cli) mesh() *client.Client {
	if c.client == nil {
		c.client = client.New(client.Config{Agent: c.agent, Root: c.asRoot(), Login: c.login, LookupEnv: c.env, Stdin: c.in, Vars: c.vars, Notify: c.printNotice, NotifyHost: c.printHostNotice})
	}
	return c.client
}

// target returns the agent of this command. Its Files are the certificate, the key and the
// authority in use; they are empty at a socket.
func (c *cli) target() (credentials.Target, error) {
	if c.sshDest != "" {
		return credentials.Target{}, nil
	}
	t, err := credentials.Choose(c.getenv, "", c.login, credentials.IsHost())
	return t, usage(err)
}

// printNotice prints what a call of the client reports.
func (c *cli) printNotice(n client.Notice) {
	if n.Kind == client.NoticeProgress {
		c.progress(n.Text)
		return
	}
	c.progress("")
	switch {
	case n.Kind == client.NoticeWarning:
		printWarnings(c, n.Text)
	case n.Kind == client.NoticeLayer && !c.showsLayers:
	case n.Kind != client.NoticePushed:
		fmt.Fprintln(c.errs, n.Text)
	case c.pushed != nil:
		fmt.Fprintln(c.pushed, n.Text)
	}
}

// printHostNotice prints that a command goes on at another host. Any goroutine may call it.
func (c *cli) printHostNotice(text string) {
	c.progress("")
	c.stderr.Lock()
	defer c.stderr.Unlock()
	if c.held != nil {
		fmt.Fprintln(c.held, time.Now().Format(time.DateTime), text)
	} else {
		fmt.Fprintln(c.errs, c.colour(c.errTerm, yellow, text))
	}
}

// holdHostNotices keeps notices off a full screen, until the returned function prints them.
func (c *cli) holdHostNotices() (release func()) {
	c.stderr.Lock()
	defer c.stderr.Unlock()
	c.held = &strings.Builder{}
	return func() {
		c.stderr.Lock()
		defer c.stderr.Unlock()
		fmt.Fprint(c.errs, c.held)
		c.held = nil
	}
}

// outUnlessJSON returns the standard output, or nil if it is to hold only JSON.
func (c *cli) outUnlessJSON(f *format) io.Writer {
	if f.json() {
		return nil
	}
	return c.out
}

func (c *cli) getenv(key string) string {
	v, _ := c.env(key)
	return v
}
