package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/bytesize"
	"github.com/ganglion-mesh/ganglion/internal/troubles/statustext"
)

// printKeptData prints where, and for how long, the data of removed apps is kept.
func printKeptData(w io.Writer, list []topology.AppData) {
	for _, d := range list {
		fmt.Fprintln(w, keptDataLine(d))
	}
}

// printDataStayingOnHost prints the data that stays on a host that leaves its mesh.
func printDataStayingOnHost(w io.Writer, list []topology.AppData) {
	for _, d := range list {
		fmt.Fprintf(w, "app %s: %s of data stays on %s, in apps/%s of its data_dir\n", d.App, appDataSizeText(d), d.Host, d.App)
	}
}

func keptDataLine(d topology.AppData) string {
	if d.Kept == "" {
		return fmt.Sprintf("app %s: its volumes on %s (size not known) are kept there for 7 days", d.App, d.Host)
	}
	return fmt.Sprintf("app %s: %s of data on %s, kept until %s in %s", d.App, appDataSizeText(d), d.Host, d.Until.Format("2006-01-02"), d.Kept)
}

// warnOfLaggingMirrors warns about stopped copies whose last writes have reached no mirror. include selects the copies to
// check.
func warnOfLaggingMirrors(c *cli, st topology.AppStatus, include func(topology.CopyData) bool) {
	for _, d := range st.Data {
		if d.Mirror != nil && d.Mirror.Behind && include(d) {
			printWarnings(c, fmt.Sprintf("only %s has the last writes of %s; its mirror: %s", d.Host, d.Copy, statustext.Mirror(*d.Mirror, time.Now())))
		}
	}
}

// warnOfUndeclaredData warns about files that copies wrote outside of volumes.
func warnOfUndeclaredData(c *cli, list []topology.AppData) {
	for _, d := range list {
		fmt.Fprintln(c.errs, c.colour(c.errIsTerminal, yellow, undeclaredDataLine(d)))
	}
}

func undeclaredDataLine(d topology.AppData) string {
	if d.File != "" {
		return fmt.Sprintf("%s has changed its file %q on %s: a new version of that file discards the changes. "+
			"Save them with ganglion exec, and make the file a volume; in a Compose file, add x-ganglion: {as: data} to its mount.", d.App, d.File, d.Host)
	}
	if d.Scratch != "" {
		return fmt.Sprintf("%s has written %s of scratch files on %s, most of them in %q: an update or a move deletes them. "+
			"Declare a volume with that path for what must last.", d.App, appDataSizeText(d), d.Host, d.Scratch)
	}
	return fmt.Sprintf("%s has written %s on %s and has no volume: if that host is lost, the app starts without those files. "+
		"Declare volume \"data\" {} in the app, and it stays with its data.",
		d.App, appDataSizeText(d), d.Host)
}

// printHostData prints the app data on a host that is about to be drained or removed. It returns the copies that are tied
// to that host by their data. It is best effort and ignores errors.
func printHostData(ctx context.Context, c *cli, host string) (copies []string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	list, err := c.mesh().Apps(ctx)
	if err != nil {
		return nil
	}

	for _, st := range list {
		for _, d := range st.Data {
			if d.Host == host && st.Kind != intent.KindPerHost {
				fmt.Fprintln(c.errs, copyDataLine(d, time.Now()))
				copies = append(copies, d.Copy)
			}
		}
		warnOfUndeclaredData(c, slices.DeleteFunc(slices.Clone(st.Undeclared), func(d topology.AppData) bool { return d.Host != host || d.MovesWithCopy() }))
	}
	return copies
}

// appDataSizeText formats the size of an app's data in decimal units.
func appDataSizeText(d topology.AppData) string {
	if d.More {
		return "more than " + bytesize.Decimal(d.Bytes)
	}
	return bytesize.Decimal(d.Bytes)
}

// findAppData lists the app data stored across all hosts, keeping the entries that pass the filter. It is best effort, and
// returns nil on errors.
func findAppData(ctx context.Context, c *cli, include func(topology.AppData) bool) (out []topology.AppData) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	hosts, err := c.mesh().HostsWithData(ctx)
	if err != nil {
		return nil
	}
	for _, h := range hosts {
		for _, d := range h.Data {
			if include(d) {
				out = append(out, d)
			}
		}
	}
	return out
}
