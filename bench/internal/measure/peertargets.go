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
}
