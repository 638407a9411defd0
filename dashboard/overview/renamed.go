package overview

import (
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/consensus/topology"
	"github.com/ganglion-mesh/ganglion/events"
)

// This file keeps the names that earlier releases exported.

// Deprecated: Use DescribeStatus.
func Answer(in Input, target string, now time.Time) []string { return DescribeStatus(in, target, now) }

// Deprecated: Use PossiblyEssentialHosts.
func Candidates(in Input) (r Risks, hosts []string) { return PossiblyEssentialHosts(in) }

// Deprecated: Use PredictedCopyOutcome.
type Fate = PredictedCopyOutcome

// Deprecated: Use IsHealthyAndStable.
func (in Input) Calm() bool { return in.IsHealthyAndStable() }

// Deprecated: Use EventSummary.
type Line = EventSummary

// Deprecated: Use DescribeHostLoss.
func Lose(apps []topology.AppStatus, lost []string, p topology.Preview, now time.Time) WhatIf {
	return DescribeHostLoss(apps, lost, p, now)
}

// Deprecated: Use CopyCondition.
type Mark = CopyCondition

// Deprecated: Use NewEventSummary.
func NewLine(e events.Event) EventSummary { return NewEventSummary(e) }

// Deprecated: Use CopyOnHost.
type Place = CopyOnHost

// Deprecated: Use ResourceUsageByCopy.
func Rates(before, after []api.HostUsage, interval time.Duration) map[CopyOnHost]Usage {
	return ResourceUsageByCopy(before, after, interval)
}

// Deprecated: Use StillValidFor.
func (r *Risks) Cover(in Input) bool { return r.StillValidFor(in) }

// Deprecated: Use EventLog.
type Story = EventLog
