package model

import (
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestCheckUnambiguous(t *testing.T) {
	s := &entity.Settings{Model: entity.Model{Keys: [][]string{{"Slug", "n"}}, ExactKeys: [][]string{{"code"}}}}
	var read []RulePath
	for _, path := range []string{"Slug", "code", "name", "title", "at.latitude", "trip.stops.lng", "geo.coordinates"} {
		read = append(read, RulePath{RulePath: entity.RulePath{Path: path}, Collection: "posts", RuleCollection: "notes", Inner: true})
	}
	p := CompilePaths("posts", s)
	p.AddRules("posts", s, read)
	const point = `"type":"Point","coordinates":[10,60]`
	for object, valid := range map[string]bool{
		`{"Slug":"a b","n":" 1","code":" a","title":"a "}`: true,
		`{"Slug":1,"name":""}`:                             true,
		`{"Slug":"admin "}`:                                false,
		`{"Slug":"\tadmin"}`:                               false,
		`{"Slug":"admin\u00a0"}`:                           false,
		`{"name":" "}`:                                     false,

		`{"at":{"latitude":1}}`: true,
		`{"at":"home"}`:         true,
		`{"at":{"latitude":1.5,"longitude":2,"city":"x"}}`:                 true,
		`{"at":{` + point + `,"latitude":60}}`:                             true,
		`{"at":{` + point + `,"latitude":1,"longitude":2}}`:                true,
		`{"at":{` + point + `,"latitude":1}}`:                              false,
		`{"at":{` + point + `}}`:                                           false,
		`{"at":{"latitude":60,"longitude":2}}`:                             false,
		`{"at":{"lat":60,"longitude":2,"city":"x"}}`:                       false,
		`{"at":{"latitude":"60","longitude":2,"city":"x"}}`:                false,
		`{"at":{"l\u0061titude":1,"lat":60,"longitude":2}}`:                false,
		`{"trip":[{"stops":[{"lat":1,"lng":2,"n":1},7]}]}`:                 true,
		`{"trip":[{"stops":[{"lat":1,"lng":2,"n":1},{"lat":1,"lng":2}]}]}`: false,
		`{"geo":{` + point + `}}`:                                          true,
		`{"geo":{` + point + `,"lat":1,"lng":2}}`:                          false,
	} {
		meter := work.NewMeter(work.Millisecond)
		if _, err := p.CheckUnambiguous(meter, []byte(object), nil, nil); (err == nil) != valid {
			t.Errorf("%s: got %v, want valid = %t", object, err, valid)
		}
		if _, err := p.CheckUnambiguous(meter, []byte(object), []byte(object), nil); err != nil {
			t.Errorf("%s: got %v for an unchanged value", object, err)
		}
	}
}
