package workload

import "math/rand/v2"

// shape is the request template of a workload.
type shape struct {
	pages    bool // whether requests follow the cursor through all pages
	limit    int  // page size; 0 if the requests are not paginated
	stale    bool // whether to request stale reads and require the staleness header in responses
	generate func(*rand.Rand) requestSpec
}

// requestSpec describes one generated request and its expected response.
type requestSpec struct {
	method      string // HTTP method; empty means GET
	path        string // path and query string, relative to the application
	body        []byte
	mustContain string // substring that each returned row must contain
	minRows     int    // minimum number of rows on the first page
}

func constantRequest(q requestSpec) func(*rand.Rand) requestSpec {
	return func(*rand.Rand) requestSpec { return q }
}
