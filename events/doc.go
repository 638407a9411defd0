// Package events defines the events of a mesh as typed CloudEvents.
//
// [Parse] reads a message from NATS into an [Event], which has the attributes that all events share. [Event.Payload]
// returns the struct of its type, such as [*RolloutDone]. EVENTS.md lists every event with its subject and fields.
package events
