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

// firewalld is a connection to the daemon.
type firewalld struct{ bus *dbus.Conn }

// dialFirewalld returns nil if the daemon does not run. It does not start it.
func dialFirewalld(ctx context.Context) *firewalld {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return nil
	}
	var runs bool
	if bus.BusObject().CallWithContext(ctx, "org.freedesktop.DBus.NameHasOwner", 0, busName).Store(&runs) != nil || !runs {
		bus.Close()
		return nil
	}
	return &firewalld{bus}
}

func (d *firewalld) call(ctx context.Context, path dbus.ObjectPath, method string, args ...any) *dbus.Call {
	return d.bus.Object(busName, path).CallWithContext(ctx, busName+"."+method, dbus.FlagNoAutoStart, args...)
}

func (d *firewalld) zones(ctx context.Context) (z zones, err error) {
	if err = d.call(ctx, busPath, "getDefaultZone").Store(&z.fallback); err == nil {
		err = d.call(ctx, busPath, "zone.getActiveZones").Store(&z.active)
	}
	return z, err
}

// do calls the method query, add or remove for an entry.
func (d *firewalld) do(ctx context.Context, verb string, e entry) *dbus.Call {
	if !e.Permanent {
		args := []any{e.Zone, e.Value}
		if verb == "add" && e.Kind == kindRule {
			args = append(args, int32(0)) // no timeout
		}
		return d.call(ctx, busPath, "zone."+verb+e.Kind, args...)
	}
	var zone dbus.ObjectPath
	if err := d.call(ctx, busPath+"/config", "config.getZoneByName", e.Zone).Store(&zone); err != nil {
		return &dbus.Call{Err: err}
	}
	return d.call(ctx, zone, "config.zone."+verb+e.Kind, e.Value)
}

// has reports whether firewalld has an entry. A zone that was deleted has none.
func (d *firewalld) has(ctx context.Context, e entry) (has bool, err error) {
	if err = d.do(ctx, "query", e).Store(&has); err != nil && containsCode(err, "INVALID_ZONE") {
		return false, nil
	}
	return has, err
}

// containsCode reports whether an error of firewalld has one of its codes, which come as text.
func containsCode(err error, code string) bool { return strings.Contains(err.Error(), code) }

// uplinks returns a function that names the interface towards a peer. A large mesh would take
// long, so the peers beyond maxSources get the answer for the one before.
func uplinks() func(netip.Addr) string {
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

// openFirewalld gives firewalld the entries of a need, and removes those that the agent has added
// beyond them. An entry that was there before stays the user's.
func (r *round) openFirewalld(ctx context.Context, d *firewalld) error {
	z, err := d.zones(ctx)
	if err != nil {
		return err
	}
	var want []entry
	if r.allowed != nil {
		want = withPermanent(z.entries(*r.allowed, r.added.Firewalld, uplinks()))
	} else if r.need != nil {
		r.advice = append(r.advice, z.advice(*r.need, r.added.Firewalld, uplinks())...)
	}
	for _, e := range want {
		has, err := d.has(ctx, e)
		if err == nil && !has {
			if err = r.record(e); err == nil {
				err = d.do(ctx, "add", e).Err
			}
			r.changed = true
		}
		if err != nil {
			return fmt.Errorf("add %s to zone %s: %w", e.Value, e.Zone, err)
		}
	}
	return r.removeEntries(want, func(e entry) error {
		has, err := d.has(ctx, e)
		if err == nil && has {
			err = d.do(ctx, "remove", e).Err
		}
		return err
	})
}

// closeStopped removes the agent's entries from the files of a firewalld that does not run.
func (r *round) closeStopped(ctx context.Context) error {
	return r.removeEntries(nil, func(e entry) error {
		if !e.Permanent {
			return nil
		}
		_, err := run(ctx, r.Root, "", "firewall-offline-cmd", "--zone="+e.Zone, e.option("remove")+e.Value)
		if err != nil && (errors.Is(err, exec.ErrNotFound) || containsCode(err, "NOT_ENABLED") || containsCode(err, "INVALID_ZONE")) {
			return nil
		}
		return err
	})
}

// removeEntries removes the agent's entries that are not in keep, the newest first.
func (r *round) removeEntries(keep []entry, remove func(entry) error) error {
	for i, e := range slices.Backward(slices.Clone(r.added.Firewalld)) {
		if slices.Contains(keep, e) {
			continue
		}
		if err := remove(e); err != nil {
			return fmt.Errorf("remove %s from zone %s: %w", e.Value, e.Zone, err)
		}
		r.added.Firewalld, r.changed = slices.Delete(r.added.Firewalld, i, i+1), true
		if err := r.save(); err != nil {
			return err
		}
	}
	return nil
}
