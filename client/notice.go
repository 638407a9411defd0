package client

import "fmt"

// Notice is one line for a person, about a call that is under way. Its wording may change in any
// release.
type Notice struct {
	Kind NoticeKind
	Text string
	// Watching is set in a NoticeProgress while all copies are ready, and only have to stay so for update.healthy_for.
	Watching bool
}

// NoticeKind classifies a Notice, so that the caller can choose how to show it.
type NoticeKind string

// The kinds of notices.
const (
	NoticeProgress NoticeKind = "progress" // replaces the previous progress text, or clears it if empty; indented lines are details
	NoticeLayer    NoticeKind = "layer"    // a layer of an image was sent, or the mesh has it already
	NoticeBuild    NoticeKind = "build"    // a line of the output of docker, podman or buildah
	NoticePushed   NoticeKind = "pushed"   // reports the digest of a pushed package or image
	NoticeWarning  NoticeKind = "warning"  // the call continues, but its result may be unexpected
	NoticeNote     NoticeKind = "note"     // a remark, such as that input is ignored or a rollback has begun
)

func (c *Client) showProgress(text string) { c.cfg.Notify(Notice{Kind: NoticeProgress, Text: text}) }

func (c *Client) notifyf(kind NoticeKind, format string, args ...any) {
	c.cfg.Notify(Notice{Kind: kind, Text: fmt.Sprintf(format, args...)})
}
