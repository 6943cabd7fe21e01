package measure

// peerTargets holds the goals for Trellis's CPU time, as multiples of the baseline's. They are set
// for 200,000 tickets, one connection and PostgreSQL 18.
var peerTargets = map[string]float64{
	"ticket-count":       0.5,
	"sum-by-status":      0.5,
	"avg-by-agent":       0.25,
	"sum-by-month":       0.25,
	"sum-of-month":       0.5,
	"filtered-page":      0.5,
	"search-common":      0.25,
	"search-two-words":   0.5,
	"search-two-letters": 0.5,
	"search-rare":        2,
	"near-scan":          0.25,
	"near-hnsw":          0.5,
	"load-rest":          1.7,
	"import-csv":         1.7,
	"export-csv":         2,
	"update-by-query":    0.57, // no worse than version 0.5.0
	"function-page":      3,
	"function-copy":      6,
	"function-create":    1.7,
	"http2-get":          1.5,
}
