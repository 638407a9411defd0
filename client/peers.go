package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
)

// HasMembers reports whether an app is a cluster of peers that each have their own backups. They are
// restored together, by PlanSetRestore.
func HasMembers(st AppStatus) bool {
	return st.Peers && len(st.Data) > 1 && st.Data[1].Backup != nil
}

// MembersOn lists the copies of quorum-based apps, such as etcd, whose data is on the given host. Such apps are recognized
// by the settings peers and update.min_ready. Dependencies come before the apps that need them.
func (c *Client) MembersOn(ctx context.Context, host string) (members []string, err error) {
	apps, err := c.Apps(ctx)
	seen := map[string]bool{}
	var add func(AppStatus)
	add = func(st AppStatus) {
		if seen[st.App] {
			return
		}
		seen[st.App] = true
		for _, other := range apps {
			if slices.Contains(st.Needs, other.App) {
				add(other)
			}
		}
		for _, d := range st.Data {
			if st.Quorum != nil && d.Host == host && slices.ContainsFunc(st.Copies, func(cp topology.CopyStatus) bool { return cp.ID == d.Copy }) {
				members = append(members, d.Copy)
			}
		}
	}
	for _, st := range apps {
		add(st)
	}
	return members, err
}

// ReplaceMembers calls ReplaceMember for each member in turn, and passes each success to replaced. After a failure it replaces
// no further copy of the same app, because two copies without data would endanger its quorum. The error joins all failures.
func (c *Client) ReplaceMembers(ctx context.Context, members []string, timeout time.Duration, replaced func(member, host string)) error {
	var failures []error
	failedMember := map[string]string{} // for each app, the member whose replacement failed
	for _, member := range members {
		app, _ := splitTarget(member)
		if first := failedMember[app]; first != "" {
			c.notifyf(NoticeWarning, "%s stays down, because the replacement of %s has failed", member, first)
		} else if host, err := c.ReplaceMember(ctx, member, timeout); err != nil {
			failedMember[app], failures = member, append(failures, err)
		} else {
			replaced(member, host)
		}
	}
	return errors.Join(failures...)
}

// ReplaceMember recovers one copy of a quorum-based app, such as etcd, from the loss of its host. It starts the copy
// elsewhere with empty volumes, and waits until it is ready. At least update.min_ready other copies must be ready to supply
// the data. The timeout works as in Change.Wait.
func (c *Client) ReplaceMember(ctx context.Context, member string, timeout time.Duration) (host string, err error) {
	app, _ := splitTarget(member)
	st, err := c.Status(ctx, app)
	switch {
	case err != nil:
		return "", err
	case !st.HasQuorum():
		return "", api.Errorf(api.CodeRejected, "replace %s: too few of its peers are ready to give it the data (ganglion why %s)", member, app)
	case st.Quorum.Spare == "":
		return "", api.Errorf(api.CodeRejected, "replace %s: no host without a copy takes it; add a host, and run ganglion move %[1]s HOST --empty", member)
	}

	change, err := c.Move(ctx, member, api.MoveRequest{Host: st.Quorum.Spare, Empty: true})
	if err == nil {
		_, err = change.Wait(ctx, timeout)
	}
	if err != nil {
		return "", fmt.Errorf("replace %s on host %s: %w", member, st.Quorum.Spare, err)
	}
	return st.Quorum.Spare, nil
}
