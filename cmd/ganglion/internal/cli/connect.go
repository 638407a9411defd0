package cli

import (
	"fmt"
	"io"

	"github.com/ganglion-mesh/ganglion/client"
)

// mesh returns the client of the agent that GANGLION_ADDR picks. It connects at the first call
// that needs an agent.
func (c *cli) mesh() *client.Client {
	if c.client == nil {
		c.client = client.New(client.Config{Agent: c.agent, LookupEnv: c.env, Stdin: c.in, Vars: c.vars, Notify: c.printNotice})
	}
	return c.client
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
