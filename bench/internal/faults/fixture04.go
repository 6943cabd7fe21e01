package faults

import (
	"context"
	"slices"
)

// fixtureWrites04 extends fixtureWrites03 with the kinds of data that release 0.4 introduced. The
// vectors are [127, 0, 0] and [64, 127, 0].
var fixtureWrites04 = []fixtureRequest{
	{"root", "PUT", "{app}/passages/_settings", `{"vectors":["embedding"],"words":["text"],"unique":[{"properties":["code"],"exact":true}],
		"references":{"rooms":{"collection":"rooms","list":true}},"rules":{"read":"created <= ${now} and not code == 'A'"}}`},
	{"app", "POST", "{app}/passages", `[{"code":"a","text":"Cats purr","embedding":"fwAA","rooms":["00000000-0000-4000-8000-000000000001"]},
		{"code":"A","text":"Dogs bark","embedding":"QH8A","rooms":[],"place":{"type":"Point","coordinates":[13.4,52.5]}}]`},
}

// fixtureReads04 extends fixtureReads03 in the same way.
var fixtureReads04 = []fixtureRequest{
	{caller: "bob", path: "{app}/passages"},
	{caller: "app", path: "{app}/passages?ql=embedding near 'QH8A'"},
	{caller: "app", path: "{app}/passages?ql=text contains 'purr'&expand=rooms"},
	{caller: "app", path: "{app}/passages?ql=code == 'A' and place within 1000 of 52.5, 13.4"},
	{caller: "root", path: "{app}/passages/_settings"},
	{caller: "eve", path: "/management/orgs/{org}/apps/closed/deployments"},
}

// addRelease04 writes the data that requires release 0.4, and adds the requests that read it.
func (s *upgradeFixture) addRelease04(ctx context.Context) error {
	s.reads = slices.Concat(s.reads, fixtureReads04)
	return s.doAll(ctx, fixtureWrites04)
}
