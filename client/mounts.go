package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/dirscan"
	"github.com/ganglion-mesh/ganglion/internal/lib/phrase"
	"github.com/ganglion-mesh/ganglion/internal/lib/textfile"
	"github.com/ganglion-mesh/ganglion/internal/load/units"
)

// volumesOverHostDirs returns the volumes of the apps without an image that lie over a directory of the host.
func volumesOverHostDirs(apps []intent.App) (list []topology.HiddenFiles) {
	for _, app := range apps {
		list = append(list, state.VolumesOverHostDirs(app, intent.App{})...)
	}
	return list
}

// localDataAtVolumePaths returns the directories of this machine that have files, and lie at the path of a volume.
func localDataAtVolumePaths(apps []intent.App) (list []LocalData) {
	for _, v := range volumesOverHostDirs(apps) {
		if _, err := os.ReadDir(v.Path); errors.Is(err, fs.ErrPermission) || dirscan.HasFiles(v.Path) { // the copy reports the error
			list = append(list, LocalData{v.App, v.Volume, v.Path})
		}
	}
	return list
}

// dropRisksOfCopiedData removes the empty starts from a preview that this machine's files prevent.
func (dep *Deployment) dropRisksOfCopiedData(p *Preview) {
	if !dep.decl.CopyData {
		return
	}
	p.Hidden = slices.DeleteFunc(p.Hidden, dep.copiesFilesOf)
	transfers, _ := dep.volumeTransfers()
	p.SetRisks(slices.DeleteFunc(slices.Clone(p.Risks), func(r api.Risk) bool {
		return (r.Kind == api.RiskHostFiles || r.Kind == api.RiskKeptData) && slices.ContainsFunc(transfers, func(t volumeTransfer) bool { return t.app == r.App })
	}))
}

// checkFilesAreHere refuses to copy data on another machine than the host that has the files for a new volume.
func (dep *Deployment) checkFilesAreHere(ctx context.Context, hidden []topology.HiddenFiles) error {
	if !dep.decl.CopyData || len(hidden) == 0 {
		return nil
	}
	hosts, err := dep.client.Hosts(ctx)
	if err != nil {
		return err
	}

	own, _ := net.InterfaceAddrs() // without them, only the hostname tells which host this is
	self := findOwnHost(hosts, units.ThisMachine().Name, own)
	for _, h := range hidden {
		i := slices.IndexFunc(dep.decl.Intents.Apps, func(app intent.App) bool { return app.Name == h.App })
		if i < 0 {
			continue
		}
		dir := textfile.QuoteArgForMessage(h.Path)
		if source := hostToCopyOn(h, dep.decl.Intents.Apps[i].Place.Host, self, dep.copiesFilesOf(h)); source != "" {
			return api.Invalidf("apply: copy data: volume %s of %s needs the files in %s of another host; run the command on %s, "+
				"with a file that declares only the apps of that host", h.Volume, h.App, dir, source)
		}
		if !slices.Contains(h.Hosts, self) {
			dep.client.notifyf(NoticeWarning, "%s gets the files in %s of this machine, and not those of %s", h.App, dir, phrase.List(h.Hosts))
		}
	}
	return nil
}

// hostToCopyOn returns the host whose files a volume should get instead of this machine's, or "". tiedTo is place.host of its
// app, and self is the name of this machine in the mesh. Both may be empty.
func hostToCopyOn(h topology.HiddenFiles, tiedTo, self string, hasFilesHere bool) string {
	switch {
	case slices.Contains(h.Hosts, tiedTo) && tiedTo != self:
		return tiedTo
	case !hasFilesHere:
		return h.Hosts[0]
	}
	return ""
}

// findOwnHost returns the host that has one of this machine's addresses, or else its hostname.
func findOwnHost(hosts []api.Host, hostname string, own []net.Addr) string {
	var matching []string
	for _, h := range hosts {
		ip, _, err := net.SplitHostPort(h.Addr)
		if err != nil {
			ip = h.Addr
		}
		if slices.ContainsFunc(own, func(a net.Addr) bool { return strings.HasPrefix(a.String(), ip+"/") }) {
			matching = append(matching, h.Name)
		}
	}
	if len(matching) == 0 || slices.Contains(matching, hostname) {
		return hostname
	}
	return matching[0]
}

func (dep *Deployment) copiesFilesOf(h topology.HiddenFiles) bool {
	return dep.decl.CopyData && slices.ContainsFunc(dep.decl.Data, func(d LocalData) bool { return d.App == h.App && d.Volume == h.Volume })
}

// appsWithVolumeAt returns the apps without an image that see a volume at a path.
func (dep *Deployment) appsWithVolumeAt(dir string) (names []string) {
	for _, app := range dep.decl.Intents.Apps {
		for _, v := range app.Volumes { // order does not matter
			if v.Path == dir && app.Run.Image == "" {
				names = append(names, app.Name)
			}
		}
	}
	return names
}

// checkNoUnitUses fails while the program that an app replaces may still write to the files of a transfer.
func (dep *Deployment) checkNoUnitUses(t volumeTransfer) error {
	dir := t.copies[0][0].Dir
	apps := dep.appsWithVolumeAt(dir)
	if len(apps) == 0 {
		return nil
	}

	switch p, found := units.FindWriter(dir, apps); {
	case !found:
		return nil
	case p.Unit == "":
		return fmt.Errorf("process %d uses the files in %s; stop it, and repeat the command", p.PID, textfile.QuoteArgForMessage(dir))
	default:
		return fmt.Errorf("%s still runs, and may write to %s; stop it, and repeat the command: systemctl disable --now %[1]s",
			textfile.QuoteArgForMessage(p.Unit), textfile.QuoteArgForMessage(dir))
	}
}

// warnOfEnabledUnits warns of the units that the next boot would start beside the apps that have replaced them.
func (dep *Deployment) warnOfEnabledUnits(apps []string) {
	if dep.decl.Project != nil {
		return
	}
	if names := units.Enabled(apps); len(names) > 0 {
		for i, name := range names {
			names[i] = textfile.QuoteArgForMessage(name)
		}
		dep.client.notifyf(NoticeWarning, "the next boot starts %s again, on the old files; run: systemctl disable --now %s",
			phrase.List(names), strings.Join(names, " "))
	}
}
