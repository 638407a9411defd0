package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/state"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
)

// hostBlockTimeout is how long AwaitHostBlocks waits by default for the next host to apply its settings.
const hostBlockTimeout = 2 * time.Minute

// DeleteHostBlock removes a host block, which declares settings for hosts. The hosts stay in the mesh.
func (c *Client) DeleteHostBlock(ctx context.Context, name string) error {
	return errorOnly(sendDelete[ignoredBody](ctx, c, "/v1/host-blocks/"+url.PathEscape(name)))
}

// changesHosts reports whether any of the changes affects declared host settings, which HCL files give in "host" blocks.
func changesHosts(changes []intent.Change) bool {
	return slices.ContainsFunc(changes, func(ch intent.Change) bool { return ch.Kind == intent.ChangeHost })
}

// applyHostBlocks commits a deployment's changed host settings ahead of its apps, and waits as AwaitHostBlocks does. Hosts
// adopt settings one after another, so copies that need a new setting would otherwise all be scheduled on the first host to
// adopt it.
func (dep *Deployment) applyHostBlocks(ctx context.Context) error {
	c, req := dep.client, dep.applyRequest(WhatIf{})
	if len(req.Intents.Hosts) == 0 || len(req.Intents.Apps) == 0 {
		return nil
	}
	whole, err := dep.dryRun(ctx)
	if err != nil || len(whole.Refused) > 0 || !changesHosts(whole.Changes) {
		return err // the commit reports a refusal
	}
	if err := dep.acceptRisks(whole.Risks); err != nil {
		return err
	}

	blocks := api.ApplyRequest{Intents: intent.Intents{Hosts: req.Intents.Hosts}, Set: req.Set, Take: req.Take, Prefixed: req.Prefixed, Shared: req.Shared}
	resp, err := postOnce[api.ApplyResponse](ctx, c, "/v1/apply", blocks)
	if err != nil {
		return err
	}
	dep.committedChanges = resp.Changes
	dep.forgetAnswers()
	if err := c.AwaitHostBlocks(ctx, dep.decl.Timeout); err != nil {
		return fmt.Errorf("apply: %w; the apps are not applied yet, so run this again", err)
	}
	return nil
}

// hostBlocksError returns an error of AwaitHostBlocks as that of a Change.
func hostBlocksError(err error) error {
	if _, typed := errors.AsType[*ChangeError](err); typed {
		return err
	}
	return &ChangeError{Outcome: OutcomeTimedOut, err: err}
}

// AwaitHostBlocks waits until every live host has applied the settings that are declared for it in "host" blocks. The
// duration is a timeout, which starts over whenever a host finishes. Zero means two minutes.
func (c *Client) AwaitHostBlocks(ctx context.Context, patience time.Duration) error {
	defer c.showProgress("")
	if patience == 0 {
		patience = hostBlockTimeout
	}
	for since, fewest := time.Now(), state.MaxHosts; sleep.For(ctx, maintenancePoll); {
		once, cancel := context.WithTimeout(ctx, maintenanceRequestTimeout)
		hosts, err := c.Hosts(once)
		late := once.Err() != nil
		cancel()
		if err != nil && !late && !Transient(err) {
			return err
		}

		if err == nil {
			hosts = slices.DeleteFunc(hosts, func(h api.Host) bool { return h.Settings == nil || h.Settings.Waits == "" })
			i := slices.IndexFunc(hosts, func(h api.Host) bool { return h.Settings.Turn })
			if i < 0 {
				i = slices.IndexFunc(hosts, func(h api.Host) bool { return h.Status != "failed" && h.Status != "left" })
			}
			if i < 0 {
				for _, h := range hosts {
					c.notifyf(NoticeWarning, "host %s is off, and takes its host blocks when it is back", h.Name)
				}
				return nil
			}
			if len(hosts) < fewest {
				since, fewest = time.Now(), len(hosts)
			}
			err = fmt.Errorf("%s has yet to take them: %s", hosts[i].Name, hosts[i].Settings.Waits)
			c.showProgress("host blocks: " + err.Error())
		}

		if time.Since(since) > patience {
			return fmt.Errorf("the host blocks are declared, but after %s: %w (ganglion hosts)", patience, err)
		}
	}
	return ctx.Err()
}
