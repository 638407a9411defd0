package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/client"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
)

// printRequests prints the list of logs --requests.
func (l *logsCmd) printRequests(ctx context.Context, query client.LogOptions) error {
	list, missing, err := l.listRequests(ctx, query)
	if err != nil {
		return err
	}
	if len(list) == 0 && !l.local {
		if _, err := l.listCopies(ctx); err != nil { // fails for an app that does not exist
			return err
		}
	}

	switch {
	case l.format.isJSON():
		for _, r := range list {
			if err := l.cli.printJSONLine(r); err != nil {
				return err
			}
		}
	case len(list) > 0:
		l.cli.printTable(requestsTable(list, l.format.isWide()))
	default:
		fmt.Fprintln(l.cli.errs, "found no such request; the ingress keeps the last requests to a route until it restarts")
	}

	if l.tail == 0 && len(list) == api.DefaultRequests {
		fmt.Fprintf(l.cli.errs, "these are the last %d requests; for others, use --grep, --until or --tail\n", len(list))
	}
	for _, host := range missing {
		fmt.Fprintf(l.cli.errs, "the requests of host %s are missing: it does not answer, its ingress is down, or it runs a release before 0.7 (ganglion hosts)\n", host)
	}
	return nil
}

// listRequests returns the requests to the app, the copy or the project, and the hosts that gave no list.
func (l *logsCmd) listRequests(ctx context.Context, query client.LogOptions) (list []api.IngressRequest, missing []string, err error) {
	requests, targets := l.cli.mesh().Requests, l.target.apps
	if l.local {
		requests = l.cli.mesh().Local().Requests
	}
	if l.target.project == "" {
		targets = []string{l.target.String()}
	}

	// Ask for all apps at once, so that a silent host delays the command only once.
	var asking sync.WaitGroup
	var mu sync.Mutex
	for _, target := range targets {
		asking.Go(func() {
			found, silent, failure := requests(ctx, target, query)
			mu.Lock()
			defer mu.Unlock()
			list, missing, err = append(list, found...), append(missing, silent...), cmp.Or(err, failure)
		})
	}
	asking.Wait()
	slices.Sort(missing)
	return api.LastRequests(list, cmp.Or(query.Tail, api.DefaultRequests)), slices.Compact(missing), err
}

func requestsTable(list []api.IngressRequest, wide bool) *table {
	t := newTable("TIME", "ID", "STATUS", "TOOK", "COPY", "VERSION", "METHOD", "PATH")
	if wide {
		t.head = slices.Insert(t.head, 1, "INGRESS", "APP")
	}
	for _, r := range list {
		status := strconv.Itoa(r.Status)
		if r.GRPCStatus != 0 {
			status += ",grpc=" + strconv.Itoa(r.GRPCStatus)
		}
		row := []string{
			r.Time.Local().Format("2006-01-02 15:04:05.000"), r.ID, status, fmt.Sprintf("%.3fs", r.Seconds), orDash(r.Copy), orDash(r.Version), r.Method, r.Path,
		}
		if wide {
			row = slices.Insert(row, 1, r.Host, r.App)
		}
		for i, cell := range row {
			row[i] = textfile.Escaped(cell) // a worker may send any text
		}
		t.addRow(row...)
	}
	return t
}
