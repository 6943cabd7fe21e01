package measure

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
)

const (
	geoQueries      = 20
	cardsInCircle   = 400 // average number of cards in the circle of a query
	metersPerDegree = 111_000
)

// cardLocation returns a point in a square of one degree.
func cardLocation(n int) (latitude, longitude float64) {
	rng := rand.New(rand.NewPCG(9, uint64(n)))
	return 10 + rng.Float64(), 20 + rng.Float64()
}

// geoNear returns queries for the nearest cards in a circle. The argument readable is the SQL
// equivalent of the collection and its rule.
func (k kanban) geoNear(readable string) peerWorkload {
	radius := int(metersPerDegree * math.Sqrt(cardsInCircle/math.Pi/float64(k.count)))
	var requests []pairedRequest
	for q := range geoQueries {
		latitude, longitude := cardLocation(k.count + q)
		ql := fmt.Sprintf("location within %d of %v,%v", radius, latitude, longitude)
		requests = append(requests, pairedRequest{queryRequest(k.user, "cards", ql, fmt.Sprint("limit=", issuePage)),
			sqlRequest(nil, fmt.Sprint(latitude), fmt.Sprint(longitude)), k.nearestCards(latitude, longitude)})
	}
	const position, center = "ll_to_earth(latitude, longitude)", "(select ll_to_earth($1, $2))"
	sql := fmt.Sprintf("select cards.*%sand earth_box(%s, %d) @> %s order by %[4]s <-> %[2]s limit %[5]d", readable, center, radius, position, issuePage)
	return pairedWorkload(sqlList(sql), func(rng *rand.Rand) pairedRequest { return requests[rng.IntN(len(requests))] })
}

// nearestCards returns the user's page of cards with the smallest distance on a sphere.
func (k kanban) nearestCards(latitude, longitude float64) expectedValues {
	const radians = math.Pi / 180
	haversine := func(degrees float64) float64 { return math.Pow(math.Sin(degrees*radians/2), 2) }
	var distances [][2]float64
	for n := 0; n < k.count; n += 2 {
		lat, lon := cardLocation(n)
		distance := haversine(lat-latitude) + math.Cos(lat*radians)*math.Cos(latitude*radians)*haversine(lon-longitude)
		distances = append(distances, [2]float64{distance, float64(n)})
	}
	slices.SortFunc(distances, func(a, b [2]float64) int { return cmp.Compare(a[0], b[0]) })
	want := expectedValues{}
	for _, d := range distances[:issuePage] {
		want["number"] = append(want["number"], d[1])
	}
	return want
}
