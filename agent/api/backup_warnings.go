package api

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/intent"
)

// BackupWarnings returns what a user has to know about the backups that in declares, one line each.
func BackupWarnings(in intent.Intents, state *topology.State, obs topology.Observations) (out []string) {
	for _, t := range in.BackupTargets {
		old, had := state.BackupTarget(t.Name)
		moved := !had || old.Spec.Repository != t.Repository
		if moved {
			out = append(out, keepPassword(t))
		} else if old.Spec.Password != t.Password {
			out = append(out, keepPassword(t), repositoryKeepsPassword(t))
		}
		if moved && t.Local() && len(state.Hosts()) > 1 {
			out = append(out, fmt.Sprintf("backup target %s is a directory: mount the same file system at %s on every host, or else each host has a repository of its own", t.Name, t.Repository))
		}
	}
	if len(in.BackupTargets) == 0 && !slices.ContainsFunc(in.Apps, func(a intent.App) bool { _, ok := a.Backup(); return ok }) {
		return out
	}
	out = append(out, sourceWarnings(in, state, obs)...)
	var lacking []string
	for _, h := range state.Hosts() {
		if o := obs.Hosts[h.Name]; o.Reported && !o.Restic {
			lacking = append(lacking, h.Name)
		}
	}
	if len(lacking) > 0 {
		out = append(out, "restic is not installed on "+topology.Clip(strings.Join(lacking, ", "))+": backups need it on the voters, and on the holders of mirrors or the homes of copies; install the package restic")
	}
	return out
}

// PasswordWarnings returns what a user has to know who gives a secret another value.
func PasswordWarnings(state *topology.State, secret string) (out []string) {
	for _, t := range state.BackupTargets() {
		if t.Spec.Password == secret {
			out = append(out, keepPassword(t.Spec), repositoryKeepsPassword(t.Spec))
		}
	}
	return out
}

func keepPassword(t intent.BackupTarget) string {
	return fmt.Sprintf("keep the value of secret %s outside the mesh too: if the mesh is lost, nobody can read the backups in %s without this password", t.Password, t.Name)
}

func repositoryKeepsPassword(t intent.BackupTarget) string {
	return fmt.Sprintf("the repository of %s still has its old password; give it the new one with restic key add", t.Name)
}
