package topology

// QuorumStatus describes how well a clustered app, one with peers and update.min_ready, would survive the loss of a host.
type QuorumStatus struct {
	MinReady int `json:"min_ready"`
	// Crowded and CrowdedHost point out a single point of failure: a host with so many of the app's copies that losing it
	// would break min_ready. They hold the names of one of those copies and of the host.
	Crowded     string `json:"crowded,omitempty"`
	CrowdedHost string `json:"crowded_host,omitempty"`
	// Spare suggests a host that can take one more copy without becoming a single point of failure. It is set only while a
	// copy is down, or while some host has too many copies.
	Spare string `json:"spare,omitempty"`
}

// HasQuorum reports whether the app has peers and at least update.min_ready ready copies.
func (st AppStatus) HasQuorum() bool { return st.Quorum != nil && st.Ready >= st.Quorum.MinReady }
