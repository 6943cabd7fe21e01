package faults

import (
	"context"
	"slices"
)

// addProtocol15 writes the data that requires protocol 15, and adds the requests that read it.
func (s *upgradeFixture) addProtocol15(ctx context.Context) error {
	var key struct{ Data struct{ Key string } }
	create := fixtureRequest{"root", "POST", "/management/orgs/{org}/apps/{name}/keys", `{"name":"audit","permissions":["get:/notes/**"],"bypassRules":true}`}
	if err := s.do(ctx, create, &key); err != nil {
		return err
	}
	s.callers["auditor"] = "Authorization: Bearer " + key.Data.Key
	s.reads = slices.Concat(s.reads, []fixtureRequest{{caller: "auditor", path: "{app}/notes"}, {path: "/{org}/recent/prices"}})
	return s.doAll(ctx, []fixtureRequest{
		{"root", "PUT", "/{org}/recent/prices/_settings", `{"guestRead":true,"rules":{"read":"true"}}`},
		{"root", "POST", "/{org}/recent/prices", `{"name":"tea","cents":300}`},
	})
}

// addProtocol16 links a device to a session, and schedules a notification without payloads.
func (s *upgradeFixture) addProtocol16(ctx context.Context) error {
	s.reads = slices.Concat(s.reads, []fixtureRequest{{caller: "tia", path: "/{org}/closed/users/me/devices"}})
	return s.doAll(ctx, []fixtureRequest{
		{"root", "POST", "/{org}/closed/notifiers", `{"name":"chime","provider":"noop"}`},
		{"tia", "POST", "/{org}/closed/users/me/devices", `{"name":"tablet","chime.notifier.id":"a token"}`},
		{"root", "POST", "/{org}/closed/users/tia/notifications", `{"title":"Hello","body":"Later","deliver":4102444800000}`},
	})
}

// addProtocol17 lists the properties that users can write.
func (s *upgradeFixture) addProtocol17(ctx context.Context) error {
	s.reads = slices.Concat(s.reads, []fixtureRequest{{caller: "root", path: "/{org}/closed/groups/_settings"}})
	return s.doAll(ctx, []fixtureRequest{
		{"root", "PUT", "/{org}/closed/groups/_settings?allowDestructive=true&allowWidening=true", `{"writable":["motto"],"choices":["isListed"]}`},
	})
}
