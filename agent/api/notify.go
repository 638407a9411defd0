package api

import "github.com/ganglion-mesh/ganglion/intent"

// NotifyStatus is the state of a notify declaration. It contains no part of the webhook's URL.
type NotifyStatus struct {
	Name    string `json:"name"`
	Open    int    `json:"open"`              // number of alerts that have been delivered and are not resolved yet
	Unsent  int    `json:"unsent"`            // number of alerts and "resolved" messages that are waiting to be sent
	Failure string `json:"failure,omitempty"` // why the last message was not delivered

	Level     string          `json:"level,omitempty"` // Level and Heartbeat are copied from the notify declaration
	Heartbeat intent.Duration `json:"heartbeat,omitempty"`
}
