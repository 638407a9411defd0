package cli

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/hidden"
	"github.com/ganglion-mesh/ganglion/internal/login"
)

// mesh returns the client through which this command talks to the mesh. The client connects at its first request.
func (c *cli) mesh() *client.Client {
	if c.client == nil {
		c.client = client.New(hidden.With(client.Config{
			Root: c.sshTransportAsRoot(), Login: c.login, LookupEnv: c.env,
			Stdin: c.stdin(), Vars: c.vars, Notify: c.printNotice, NotifyHost: c.printHostNotice,
		}, c.agent))
	}
	return c.client
}

// agentTarget returns the address or login of the agent that this command calls. Its Files are the certificate, the key
// and the CA in use; they are empty for a unix socket.
func (c *cli) agentTarget() (login.AgentEndpoint, error) {
	if c.sshDest != "" {
		return login.AgentEndpoint{}, nil
	}
	t, err := login.Choose(c.getenv, "", c.login, login.HasLocalAgent())
	return t, usageError(err)
}

// printNotice prints a progress line, warning or note that the client library has emitted.
func (c *cli) printNotice(n client.Notice) {
	if n.Kind == client.NoticeProgress {
		c.showProgress(n.Text)
		if n.Watching && c.progressLog != nil {
			c.progressLog.printEarly()
		}
		return
	}
	c.showProgress("")
	switch {
	case n.Kind == client.NoticeWarning:
		printWarnings(c, n.Text)
	case n.Kind == client.NoticeLayer && !c.showsLayers:
	case n.Kind != client.NoticePushed:
		fmt.Fprintln(c.errs, n.Text)
	case c.pushLog != nil:
		fmt.Fprintln(c.pushLog, n.Text)
	}
}

// printHostNotice prints a message about the connection, such as a failover to another host. Any goroutine may call it.
func (c *cli) printHostNotice(text string) {
	c.showProgress("")
	c.stderrMu.Lock()
	defer c.stderrMu.Unlock()
	if c.heldNotices != nil {
		fmt.Fprintln(c.heldNotices, time.Now().Format(time.DateTime), text)
	} else {
		fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, yellow, text))
	}
}

// bufferFailoverNotices buffers connection notices while a full-screen view runs. The returned function prints them.
func (c *cli) bufferFailoverNotices() (release func()) {
	c.stderrMu.Lock()
	defer c.stderrMu.Unlock()
	c.heldNotices = &strings.Builder{}
	return func() {
		c.stderrMu.Lock()
		defer c.stderrMu.Unlock()
		fmt.Fprint(c.errs, c.heldNotices)
		c.heldNotices = nil
	}
}

// outUnlessJSON returns standard output, or nil if the format is JSON, so that no other text is mixed into it.
func (c *cli) outUnlessJSON(f *outputFormat) io.Writer {
	if f.isJSON() {
		return nil
	}
	return c.out
}

func (c *cli) getenv(key string) string {
	v, _ := c.env(key)
	return v
}
