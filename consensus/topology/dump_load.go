package topology

// LoadResult is the outcome of the last load of a dump into an app.
type LoadResult struct {
	Number uint64 `json:"number,omitempty"` // the state revision at which the load of the dump began
	Why    string `json:"why,omitempty"`    // why the load of the dump failed; empty if it succeeded
}

// LoadStatus describes the last finished load of a dump into an app, and the load in progress.
type LoadStatus struct {
	LoadResult
	RunsIn string `json:"runs_in,omitempty"` // name of the copy in which a dump load is running; empty if there is none
}
