package firewall

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"github.com/godbus/dbus/v5"
	"github.com/vishvananda/netlink"
)

const (
	busName = "org.fedoraproject.FirewallD1"
	busPath = "/org/fedoraproject/FirewallD1"
)

// firewalldClient is a D-Bus connection to firewalld.
type firewalldClient struct{ bus *dbus.Conn }

// dialFirewalld connects to firewalld without starting it. It returns nil if the daemon does not run.
func dialFirewalld(ctx context.Context) *firewalldClient {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return nil
	}
	var runs bool
	if bus.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.NameHasOwner", 0, busName).Store(&runs) != nil || !runs {
		bus.Close()
		return nil
	}
	return &firewalldClient{bus}
}

func (c *firewalldClient) call(ctx context.Context, path dbus.ObjectPath, method string, args ...any) *dbus.Call {
	return c.bus.Object(busName, path).CallWithContext(ctx, busName+"."+method, dbus.FlagNoAutoStart, args...)
}

func (c *firewalldClient) zones(ctx context.Context) (z zoneAssignments, err error) {
	if err = c.call(ctx, busPath, "getDefaultZone").Store(&z.defaultZone); err == nil {
		err = c.call(ctx, busPath, "zone.getActiveZones").Store(&z.active)
	}
	return z, err
}

// callForEntry calls firewalld's method for an entry; verb is "query", "add" or "remove".
func (c *firewalldClient) callForEntry(ctx context.Context, verb string, e zoneEntry) *dbus.Call {
	if !e.Permanent {
		args := []any{e.Zone, e.Value}
		if verb == "add" && e.Kind == kindRule {
			args = append(args, int32(0)) // no timeout
		}
		return c.call(ctx, busPath, "zone."+verb+e.Kind, args...)
	}
	var zone dbus.ObjectPath
	if err := c.call(ctx, busPath+"/config", "config.getZoneByName", e.Zone).Store(&zone); err != nil {
		return &dbus.Call{Err: err}
	}
	return c.call(ctx, zone, "config.zone."+verb+e.Kind, e.Value)
}

// hasEntry reports whether firewalld has an entry. A zone that was deleted has none.
func (c *firewalldClient) hasEntry(ctx context.Context, e zoneEntry) (has bool, err error) {
	if err = c.callForEntry(ctx, "query", e).Store(&has); err != nil && errorTextContains(err, "INVALID_ZONE") {
		return false, nil
	}
	return has, err
}

// errorTextContains reports whether the text of err contains an error code, such as firewalld's INVALID_ZONE.
func errorTextContains(err error, code string) bool { return strings.Contains(err.Error(), code) }

// newUplinkFinder returns a function that names the interface that leads to another host. To stay fast in a large mesh, the
// function looks up only the first maxSources hosts, and repeats its last answer for the rest.
func newUplinkFinder() func(netip.Addr) string {
	asked, name := 0, ""
	return func(peer netip.Addr) string {
		if asked++; asked > maxSources {
			return name
		}
		if routes, _ := netlink.RouteGet(peer.AsSlice()); len(routes) > 0 {
			if link, err := netlink.LinkByIndex(routes[0].LinkIndex); err == nil {
				name = link.Attrs().Name
			}
		}
		return name
	}
}

// syncFirewalldEntries adds the entries that firewalld needs, and removes the agent's entries that are no longer needed. An entry
// that already existed counts as the user's, and is never removed.
func (p *syncPass) syncFirewalldEntries(ctx context.Context, d *firewalldClient) error {
	z, err := d.zones(ctx)
	if err != nil {
		return err
	}

	var want []zoneEntry
	if p.allowed != nil {
		want = withPermanentEntries(z.entries(*p.allowed, p.added.Firewalld, newUplinkFinder()))
	} else if p.need != nil {
		p.advice = append(p.advice, z.advice(*p.need, p.added.Firewalld, newUplinkFinder())...)
	}

	for _, e := range want {
		has, err := d.hasEntry(ctx, e)
		if err == nil && !has {
			if err = p.recordEntry(e); err == nil {
				err = d.callForEntry(ctx, "add", e).Err
			}
			p.changed = true
		}
		if err != nil {
			return fmt.Errorf("add %s to zone %s: %w", e.Value, e.Zone, err)
		}
	}

	return p.removeEntries(want, func(e zoneEntry) error {
		has, err := d.hasEntry(ctx, e)
		if err == nil && has {
			err = d.callForEntry(ctx, "remove", e).Err
		}
		return err
	})
}

// removeFromStoppedFirewalld removes the agent's permanent entries from the files of a firewalld that does not run.
func (p *syncPass) removeFromStoppedFirewalld(ctx context.Context) error {
	return p.removeEntries(nil, func(e zoneEntry) error {
		if !e.Permanent {
			return nil
		}
		_, err := runProgram(ctx, p.Root, "", "firewall-offline-cmd", "--zone="+e.Zone, e.option("remove")+e.Value)
		if err != nil && (errors.Is(err, exec.ErrNotFound) || errorTextContains(err, "NOT_ENABLED") || errorTextContains(err, "INVALID_ZONE")) {
			return nil
		}
		return err
	})
}

// removeEntries removes the firewalld entries that the agent added and no longer needs, newest first.
func (p *syncPass) removeEntries(stillNeeded []zoneEntry, remove func(zoneEntry) error) error {
	for i, e := range slices.Backward(slices.Clone(p.added.Firewalld)) {
		if slices.Contains(stillNeeded, e) {
			continue
		}
		if err := remove(e); err != nil {
			return fmt.Errorf("remove %s from zone %s: %w", e.Value, e.Zone, err)
		}
		p.added.Firewalld, p.changed = slices.Delete(p.added.Firewalld, i, i+1), true
		if err := p.saveStateFile(); err != nil {
			return err
		}
	}
	return nil
}
