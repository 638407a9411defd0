package reflexer

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ganglion-mesh/ganglion/events"
	"github.com/ganglion-mesh/ganglion/intent"
	"github.com/ganglion-mesh/ganglion/internal/lib/sleep"
	posting "github.com/ganglion-mesh/ganglion/internal/lib/webhook"
	"github.com/ganglion-mesh/ganglion/internal/spec/syntax"
)

const (
	webhookTries     = 3
	webhookPause     = time.Second // pause before the second attempt; each later pause is four times as long
	webhookQueueSize = 64          // queue length; further webhooks are dropped
	webhookWorkers   = 4           // concurrent deliveries
)

// webhookSender posts the events of firings to the URLs in their rules. Queued deliveries are lost
// when the agent stops; the events stay recorded.
type webhookSender struct {
	send   posting.Sender
	pause  time.Duration // pause before the second attempt to deliver a webhook
	failed func(h webhook, err error)
	queue  chan webhook
}

// webhook is one event that is queued for delivery to one URL.
type webhook struct {
	url          string
	rule, target string // the rule that fired, and what it fired on, such as a copy
	id, chain    string // the event's ID, and the chain of rules that led to the event
	body         []byte
	customBody   bool // body is the rule's own JSON, not the event
}

// newWebhookSender returns a sender that calls failed for each undelivered event.
func newWebhookSender(failed func(webhook, error)) *webhookSender {
	send := posting.NewSender((&net.Dialer{Timeout: posting.Timeout}).DialContext)
	return &webhookSender{send: send, pause: webhookPause, failed: failed, queue: make(chan webhook, webhookQueueSize)}
}

// enqueue queues the event of a finished action for each webhook that the rule attaches to that action. It never blocks.
func (w *webhookSender) enqueue(e events.Event, t ruleOutcome) {
	for _, a := range t.Tells {
		if a.Op != "webhook" {
			continue
		}
		h := webhook{url: a.Target, rule: t.Rule, target: t.Target.String(), id: e.ID, chain: e.Chain, customBody: len(a.Args) > 0}
		var err error
		if h.body, err = webhookBody(a, e); err == nil {
			select {
			case w.queue <- h:
				continue
			default:
				err = fmt.Errorf("%d others wait to be sent", webhookQueueSize)
			}
		}
		w.failed(h, err)
	}
}

// webhookBody returns the request body of a webhook: the firing's event, or the rule's own JSON with its placeholders filled
// in.
func webhookBody(a intent.Action, e events.Event) ([]byte, error) {
	if len(a.Args) == 0 {
		return json.Marshal(e)
	}
	var fired events.ReflexFired
	if err := json.Unmarshal(e.Data, &fired); err != nil {
		return nil, err
	}

	var facts []string
	for _, name := range slices.Sorted(maps.Keys(fired.Facts)) {
		facts = append(facts, name+" = "+string(fired.Facts[name]))
	}

	body, err := a.Body(map[string]string{
		syntax.PlaceholderHostName: e.Host(), syntax.PlaceholderReflexName: fired.Rule, syntax.PlaceholderReflexTarget: fired.Target,
		syntax.PlaceholderReflexFacts: strings.Join(facts, ", "), syntax.PlaceholderReflexResult: fired.Result,
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(body)
}

// run delivers queued events until ctx ends.
func (w *webhookSender) run(ctx context.Context) {
	var all sync.WaitGroup
	for range webhookWorkers {
		all.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case h := <-w.queue:
					if err := w.deliver(ctx, h); err != nil && ctx.Err() == nil {
						w.failed(h, err)
					}
				}
			}
		})
	}
	all.Wait()
}

// deliver tries to send an event a few times, under the same id each time.
func (w *webhookSender) deliver(ctx context.Context, h webhook) error {
	m := posting.Message{ID: h.id, Type: "application/cloudevents+json; charset=utf-8", Body: h.body}
	if h.customBody {
		m.Type = "application/json"
	}

	wait := w.pause
	for try := 1; ; try++ {
		err := w.send.Post(ctx, h.url, m)
		if err == nil || !posting.Transient(err) {
			return err
		}
		if try == webhookTries {
			return fmt.Errorf("%w; tried %d times", err, try)
		}
		if !sleep.For(ctx, wait) {
			return ctx.Err()
		}
		wait *= 4
	}
}
