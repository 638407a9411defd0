package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/front/statustext"
)

// printData prints where, and for how long, the data of removed apps is kept.
func printData(w io.Writer, list []topology.AppData) {
	for _, d := range list {
		fmt.Fprintln(w, dataLine(d))
	}
}

// printStays prints the data that stays on a host that leaves its mesh.
func printStays(w io.Writer, list []topology.AppData) {
	for _, d := range list {
		fmt.Fprintf(w, "app %s: %s of data stays on %s, in apps/%s of its data_dir\n", d.App, dataSize(d), d.Host, d.App)
	}
}

func dataLine(d topology.AppData) string {
	if d.Kept == "" && d.Volume {
		return fmt.Sprintf("app %s: its volumes on %s (size not known) are kept there for 7 days", d.App, d.Host)
	}
	if d.Kept == "" {
		return fmt.Sprintf("app %s: its data on %s is deleted at once: the agent there is of an earlier release", d.App, d.Host)
	}
	return fmt.Sprintf("app %s: %s of data on %s, kept until %s in %s", d.App, dataSize(d), d.Host, d.Until.Format("2006-01-02"), d.Kept)
}

// printBehind warns of the stopped copies whose last writes no mirror has, among those that picks selects.
func printBehind(c *cli, st topology.AppStatus, picks func(topology.CopyData) bool) {
	for _, d := range st.Data {
		if d.Mirror != nil && d.Mirror.Behind && picks(d) {
			printWarnings(c, fmt.Sprintf("only %s has the last writes of %s; its mirror: %s", d.Host, d.Copy, statustext.Mirror(*d.Mirror, time.Now())))
		}
	}
}

// printLeft warns of data that a move leaves behind.
func printLeft(c *cli, list []topology.AppData) {
	for _, d := range list {
		fmt.Fprintln(c.errs, c.colour(c.errTerm, yellow, leftLine(d)))
	}
}

func leftLine(d topology.AppData) string {
	if d.File != "" {
		return fmt.Sprintf("%s has changed its file %q on %s: a move or a new version of that file discards the changes. Save them with ganglion exec, and make the file a volume; in a Compose file, add x-ganglion: {as: data} to its mount.", d.App, d.File, d.Host)
	}
	if d.Scratch != "" {
		return fmt.Sprintf("%s has written %s of scratch files on %s, most of them in %q: a restart, an update or a move deletes them. Declare a volume with that path for what must last.", d.App, dataSize(d), d.Host, d.Scratch)
	}
	return fmt.Sprintf("%s has written %s on %s and has no volume: a move leaves that behind. Declare volume \"data\" {} in the app, and it stays with its data.", d.App, dataSize(d), d.Host)
}

// printHostData prints the data on a host that is to be emptied, and returns the copies
// that stay with their data. It is best effort and ignores errors.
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
		printLeft(c, slices.DeleteFunc(slices.Clone(st.Undeclared), func(d topology.AppData) bool { return d.Host != host }))
	}
	return copies
}

// dataSize formats a size in decimal units.
func dataSize(d topology.AppData) string {
	if d.More {
		return "more than " + bytesText(d.Bytes)
	}
	return bytesText(d.Bytes)
}

func bytesText(n int64) string {
	size, unit := float64(n), "B"
	for _, next := range []string{"kB", "MB", "GB", "TB"} {
		if size < 1000 {
			break
		}
		size, unit = size/1000, next
	}
	return fmt.Sprintf("%.3g %s", size, unit)
}

// findData returns the app data in the mesh that picks selects. It is best effort and
// returns nil on errors.
func findData(ctx context.Context, c *cli, picks func(topology.AppData) bool) (out []topology.AppData) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	hosts, err := c.mesh().HostsWithData(ctx)
	if err != nil {
		return nil
	}
	for _, h := range hosts {
		for _, d := range h.Data {
			if picks(d) {
				out = append(out, d)
			}
		}
	}
	return out
}
