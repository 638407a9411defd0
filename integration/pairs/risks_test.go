package pairs

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ganglion-mesh/ganglion/agent/api"
	"github.com/ganglion-mesh/ganglion/integration/pairs/ledger"
)

var acceptFlag = regexp.MustCompile(`--accept ([a-z,-]+)`)

// kindsIn returns the kinds of risks that a refusal asks to accept. It reads them as a user does, from the text.
func kindsIn(refusal error) (kinds []api.RiskKind) {
	if !refused(refusal) {
		return nil
	}
	if found := acceptFlag.FindAllStringSubmatch(refusal.Error(), -1); found != nil {
		for kind := range strings.SplitSeq(found[len(found)-1][1], ",") {
			kinds = append(kinds, api.RiskKind(kind))
		}
	}
	return kinds
}

// acceptRisks repeats a refused request with the flag that its refusal names. The same risks must not refuse it again.
func (h *history) acceptRisks(r request, m manner, refusal outcome) outcome {
	kinds := kindsIn(refusal.err)
	if len(kinds) == 0 {
		return refusal
	}

	var words []string
	for _, kind := range kinds {
		if words = append(words, string(kind)); !slices.Contains(r.risks, kind) {
			h.t.Errorf("%s does no such harm, and is refused for the risk %s: %v", r.line, kind, refusal.err)
		}
	}
	if m.declines || r.accept == nil {
		return refusal
	}

	r.accept(kinds)
	r.line += " --accept " + strings.Join(words, ",")
	if m.advised != nil {
		m.advised = slices.Concat(m.advised, []string{"--accept", strings.Join(words, ",")})
	}
	o := h.ask(r, m)
	if slices.ContainsFunc(kindsIn(o.err), func(kind api.RiskKind) bool { return slices.Contains(kinds, kind) }) {
		h.t.Errorf("%s is refused for a risk that it accepts: %v", r.line, o.err)
	}
	o.accepted = kinds
	return o
}

// deletedApps returns the apps of some shapes that have written and are not declared. It returns all that have written if the
// mesh does not answer.
func (h *history) deletedApps(shapes ...shape) (apps []string) {
	for _, s := range shapes {
		for _, app := range s.names() {
			if _, ok := h.declared(app); !ok && slices.ContainsFunc(h.book.spans(), func(r span) bool { return r.isOf(app) }) {
				apps = append(apps, app)
			}
		}
	}
	return apps
}

// hostWithLedgerOf returns a sound host whose disk has a ledger in a volume of an app, or "".
func (h *history) hostWithLedgerOf(app string) string {
	now := time.Now()
	for _, host := range hosts {
		if !h.troubled(host, now, now) && len(h.glob(host, app, "*", "volumes", "data", "*"+ledger.Suffix)) > 0 {
			return host
		}
	}
	return ""
}

// applyShapes runs the apply of some shapes. If it declares a deleted app again, the user must choose between its data and an
// empty start.
func (h *history) applyShapes(r request, shapes ...shape) error {
	deleted, keeper := h.deletedApps(shapes...), ""
	for _, app := range deleted {
		if r.risks = append(r.risks, api.RiskKeptData); keeper == "" && h.shapeOf(app).kind != cache {
			keeper = h.hostWithLedgerOf(app)
		}
	}
	if shapes[0].project && len(shapes) < len(h.shapes) { // the other services are missing
		r.risks = append(r.risks, api.RiskOtherProject)
	}
	r.isSo = func(ok success) {
		for _, s := range shapes {
			h.checkApplied(ok, s)
		}
	}

	keepsData := h.manner.keepsData && len(deleted) > 0
	if keepsData {
		r.takeKeptData()
		r.line, r.route = r.line+" --kept-data", "" // a client restores the data after the commit
	}
	begun := time.Now()
	o := h.do(r)
	switch {
	case keepsData:
		for _, app := range deleted {
			h.permit(permit{kind: chosenData, copy: app, withGroup: true, at: begun}, o.err)
		}
	case keeper != "" && o.answer != nil && !slices.Contains(o.accepted, api.RiskKeptData):
		h.t.Errorf("%s has declared %v again without a question, and %s has its data", r.line, deleted, keeper)
	}
	return o.err
}

func TestDeletedAppStartsFromItsDataOrEmptyOnlyIfAsked(t *testing.T) {
	s := shape{kind: plain}
	scripted(t, s, func(h *history, _ string) {
		for _, m := range []manner{
			{via: viaCommand, waits: true, keepsData: true},
			{via: viaClient, waits: true, keepsData: true},
			{via: viaHTTP}, // the apply follows the commit of the deletion at once
			{via: viaCommand, waits: true},
		} {
			h.manner = m
			must(h.t, h.delete(s))
			must(h.t, h.apply(s))
			h.wait(20 * time.Second)

			runs := h.book.spans()
			if last := runs[len(runs)-1]; last.beganEmpty == m.keepsData {
				h.t.Errorf("after an apply as %+v, %s began empty: %t", m, last.id, last.beganEmpty)
			}
		}
	})
}
