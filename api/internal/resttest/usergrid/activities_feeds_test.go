package usergrid_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// user creates a user and returns the user's UUID.
func (r *activityClient) user(name string) string {
	r.Helper()
	return fmt.Sprint(r.OK("POST", "/users", fmt.Sprintf(`{"username":%q,"email":"%s@example.test","password":"sunny-day-9"}`, name, name)).Entity()["uuid"])
}

// postActivity posts an activity with the given content and returns the activity's UUID.
func (r *activityClient) postActivity(path, content string) string {
	r.Helper()
	a := r.OK("POST", path, fmt.Sprintf(`{"actor":{"displayName":"x"},"verb":"post","content":%q}`, content))
	return fmt.Sprint(a.Entity()["uuid"])
}

// contents returns the content properties of the activities in a response.
func contents(a apitest.Response) string {
	var list []string
	for _, e := range a.Entities() {
		list = append(list, fmt.Sprint(e["content"]))
	}
	return strings.Join(list, " ")
}

// wantList checks the contents and order of the activity list at path.
func (r *activityClient) wantList(path, want string) apitest.Response {
	r.Helper()
	a := r.OK("GET", path, "")
	if got := contents(a); got != want {
		r.Errorf("%s: %q, want %q", path, got, want)
	}
	return a
}

func TestActorIsFilled(t *testing.T) { runActivityTest(t, testActorIsFilled) }

func testActorIsFilled(t *testing.T, r *activityClient) {
	id := r.user("ana")
	full := func(body string) map[string]any {
		t.Helper()
		e := r.OK("POST", "/users/ana/activities", body).Entity()
		actor, ok := e["actor"].(map[string]any)
		if !ok || e["type"] != "activity" || e["published"] != e["created"] {
			t.Fatalf("activity %v", e)
		}
		return actor
	}
	picture := r.OK("GET", "/users/ana", "").Entity()["picture"]
	actor := full(`{"verb":"post","content":"x","type":"users/ana/activities"}`)
	want := map[string]any{"uuid": id, "email": "ana@example.test", "username": "ana", "displayName": "ana", "picture": picture, "entityType": "user", "objectType": "person"}
	if fmt.Sprint(actor) != fmt.Sprint(want) {
		t.Errorf("actor %v, want %v", actor, want)
	}
	actor = full(`{"verb":"POST","actor":{"displayName":"Ana Ruiz","username":"ana","summary":null,"image":{"url":"http://img.example.test/a.png","width":80,"height":80,"email":"e"}}}`)
	if got := fmt.Sprint(actor); got != "map[displayName:Ana Ruiz email:ana@example.test image:map[duration:0 email:e height:80 url:http://img.example.test/a.png width:80] username:ana uuid:"+id+"]" {
		t.Errorf("partial actor: %s", got)
	}
	const other = "0a070000-5e11-11e7-8000-0242ac110002"
	actor = full(`{"verb":"go","actor":{"uuid":"` + other + `","email":"bo@example.test"}}`)
	if got := fmt.Sprint(actor); got != "map[email:bo@example.test uuid:"+other+"]" {
		t.Errorf("actor that refers to another user was modified: %s", got)
	}
	if actor := full(`{"verb":"go","actor":{"uuid":"` + other + `"}}`); actor["email"] != nil {
		t.Errorf("another user's actor has the address of the poster: %v", actor)
	}
	actor = full(`{"verb":"go","actor":{"uuid":null}}`)
	if got := fmt.Sprint(actor); got != "map[email:ana@example.test uuid:"+id+"]" {
		t.Errorf("actor without members: %s", got)
	}
	// The properties of the activity's actor can be sent at the top level of the body. If a user
	// posts the activity, the user's own UUID and name replace the values in the body.
	actor = full(`{"verb":"go","displayName":"Flat","image":{"url":"u"},"uuid":"` + other + `"}`)
	if actor["uuid"] != id || actor["displayName"] != "ana" || fmt.Sprint(actor["image"]) != "map[duration:0 height:0 url:u width:0]" {
		t.Errorf("flat actor of a user: %v", actor)
	}
	e := r.OK("POST", "/activities", `{"verb":"go","displayName":"Flat","username":"f","uuid":"`+other+`","email":"f@example.test"}`).Entity()
	if fmt.Sprint(e["actor"]) != "map[displayName:Flat email:f@example.test username:f uuid:"+other+"]" || e["displayName"] != "Flat" || e["uuid"] == other {
		t.Errorf("flat activity %v", e)
	}
	r.OK("POST", "/users", `{"username":"plain","name":"Plain P"}`)
	e = r.OK("POST", "/user/plain/activity", `{"verb":"go"}`).Entity()
	if actor := e["actor"].(map[string]any); actor["displayName"] != "Plain P" || actor["email"] != nil {
		t.Errorf("unexpected actor for a user without an email address: %v", actor)
	}
	a := r.OK("POST", "/users/ana@example.test/activities", `{"verb":"go"}`)
	if a.Fields["path"] != "/users/"+id+"/activities" || !strings.HasSuffix(fmt.Sprint(a.Fields["uri"]), r.App+"/users/"+id+"/activities") {
		t.Errorf("envelope %s", a.Body)
	}
	if got := apitest.Metadata(a.Entity()); got != fmt.Sprintf("map[path:/users/%s/activities/%s]", id, a.Entity()["uuid"]) {
		t.Errorf("metadata %s", got)
	}
}

func TestActivitiesAreValidated(t *testing.T) { runActivityTest(t, testActivitiesAreValidated) }

func testActivitiesAreValidated(t *testing.T, r *activityClient) {
	r.user("ana")
	r.OK("POST", "/groups", `{"path":"farm/north"}`)
	for _, path := range []string{"/activities", "/groups/farm/north/activities", "/users/ana/feed"} {
		r.Fails("POST", path, `{"verb":"post","content":"x"}`, 400, "required_property_not_found")
		r.Fails("POST", path, `{"actor":null,"verb":"post"}`, 400, "required_property_not_found")
		r.Fails("POST", path, `{"actor":{"displayName":"x"},"content":"x"}`, 400, "required_property_not_found")
		r.Fails("POST", path, `{}`, 400, "required_property_not_found")
		r.Fails("POST", path, ``, 400, "required_property_not_found")
	}
	const outbox = "/users/ana/activities"
	r.Fails("POST", outbox, ``, 400, "required_property_not_found")
	r.Fails("POST", outbox, `{"content":"x"}`, 400, "required_property_not_found")
	r.Fails("POST", outbox, `{"verb":"post","actor":"ana"}`, 400, "illegal_argument")
	r.Fails("POST", outbox, `{"verb":"post","actor":[{"uuid":1}]}`, 400, "illegal_argument")
	r.Fails("POST", outbox, `{"verb":"post","actor":{"uuid":"me"}}`, 400, "illegal_argument")
	r.Fails("POST", outbox, `{"verb":"post","object":{"attachments":[{"uuid":5}]}}`, 400, "illegal_argument")
	r.Fails("POST", outbox, `{"verb":"post","published":"soon"}`, 400, "property_type_conversion")
	r.Fails("POST", outbox, `"x"`, 400, "json_mapping")
	r.Fails("POST", "/users/nobody/activities", `{"verb":"post"}`, 404, "service_resource_not_found")
	r.Fails("GET", "/users/nobody/feed", ``, 404, "service_resource_not_found")
	r.Fails("POST", "/groups/none/activities", `{"actor":{"a":1},"verb":"post"}`, 404, "service_resource_not_found")
	r.Fails("GET", "/groups/none/activities", ``, 404, "entity_not_found")
	r.Fails("GET", "/users/me/feed", ``, 404, "service_resource_not_found")
	r.Fails("DELETE", outbox, ``, 405, "unsupported_service_operation")
	r.Fails("PUT", outbox, `{"a":1}`, 405, "unsupported_service_operation")
	r.Fails("POST", outbox+"?x=1;ql=y", ``, 400, "required_property_not_found")
	r.Fails("POST", outbox+"/0a070000-5e11-11e7-8000-0242ac110002", ``, 404, "service_resource_not_found")
	r.Fails("GET", outbox+"/0a070000-5e11-11e7-8000-0242ac110002", ``, 404, "service_resource_not_found")
	r.Fails("GET", outbox+"/name", ``, 404, "service_resource_not_found")
	r.wantList(outbox, "")
	r.wantList("/activities", "")
	e := r.OK("POST", outbox, `{"verb":"post","object":{"id":null,"author":{"displayName":null,"image":{"url":"u","width":null}},"attachments":[{"url":"v","x":null}]},"icon":{"url":"i"},"custom":{"n":null}}`).Entity()
	if got := fmt.Sprint(e["object"], e["icon"], e["custom"]); got != "map[attachments:[map[url:v]] author:map[image:map[duration:0 height:0 url:u width:0]]] map[duration:0 height:0 url:i width:0] map[n:<nil>]" {
		t.Errorf("objects of the activity: %s", got)
	}
	// Any publication time that the client supplies is accepted.
	for _, published := range []string{"0", "-5", "9223372036854775807", `"12"`, "12.0"} {
		e := r.OK("POST", outbox, `{"verb":"post","published":`+published+`}`).Entity()
		if want := strings.TrimSuffix(strings.Trim(published, `"`), ".0"); fmt.Sprint(e["published"]) != want {
			t.Errorf("published %v, want %s", e["published"], want)
		}
	}
}

// TestPostResponseFormat checks the complete response to a posted activity.
func TestPostResponseFormat(t *testing.T) { runActivityTest(t, testPostResponseFormat) }

func testPostResponseFormat(t *testing.T, r *activityClient) {
	id := r.user("ana")
	a := r.OK("POST", "/users/ana/activities", `{ "actor": { "displayName": "Ana Ruiz", "username": "ana",
		"image": { "url": "http://img.example.test/a.png", "width": 80, "height": 80, "duration": 0 } },
		"verb": "post", "content": "Harvest is in", "category": "farm" }`)
	e := a.Entity()
	delete(e, "published")
	r.WantProps(e, `{"actor":{"displayName":"Ana Ruiz","email":"ana@example.test","image":{"duration":0,"height":80,"url":"http://img.example.test/a.png","width":80},"username":"ana","uuid":"`+id+`"},"category":"farm","content":"Harvest is in","verb":"post"}`)
	b := r.OK("GET", "/users/ana/feed?limit=2", "")
	metadata := b.Entity()["metadata"].(map[string]any)
	if metadata["path"] != fmt.Sprintf("/users/%s/feed/%s", id, e["uuid"]) || metadata["cursor"] == nil || b.Cursor() != "" || b.Fields["path"] != "/users/"+id+"/feed" {
		t.Errorf("feed %s", b.Body)
	}
	for _, path := range []string{"/activities", "/users/ana/activities", "/users/ana/feed"} {
		one := r.OK("GET", path+"/"+fmt.Sprint(e["uuid"]), "")
		if one.Entity()["content"] != "Harvest is in" {
			t.Errorf("%s: %s", path, one.Body)
		}
		// Both the response envelope and each entry have a cursor, so that clients can resume from
		// any entry.
		list := r.OK("GET", path, "")
		if m, ok := list.Entity()["metadata"].(map[string]any); !ok || m["cursor"] == nil {
			t.Errorf("%s: entry has no cursor: %s", path, list.Body)
		}
	}
}

func TestFollowersReceivePosts(t *testing.T) { runActivityTest(t, testFollowersReceivePosts) }

func testFollowersReceivePosts(t *testing.T, r *activityClient) {
	for _, name := range []string{"ana", "bo", "cy", "dee", "eve"} {
		r.user(name)
	}
	r.postActivity("/users/ana/activities", "old1")
	r.postActivity("/users/ana/activities", "old2")
	r.postActivity("/users/dee/activities", "other")
	r.OK("POST", "/users/ana/following/users/dee", "") // Activities in ana's feed are not delivered to ana's followers.
	r.OK("POST", "/users/cy/following/users/bo", "")
	follow := r.OK("POST", "/users/bo/following/users/ana", "")
	if follow.Entity()["username"] != "ana" {
		t.Errorf("follow: %s", follow.Body)
	}
	r.wantList("/users/bo/feed", "old2 old1")
	r.OK("POST", "/users/bo/following/users/ana", "")
	r.wantList("/users/bo/feed", "old2 old1")
	r.OK("POST", "/users/eve/following/ana", "")
	r.wantList("/users/eve/feed", "old2 old1")
	r.postActivity("/users/ana/activities", "new")
	r.wantList("/users/ana/feed", "new other old2 old1")
	r.wantList("/users/ana/activities", "new old2 old1")
	r.wantList("/users/bo/feed", "new old2 old1")
	r.wantList("/users/cy/feed", "")
	r.wantList("/users/dee/feed", "other")
	r.wantList("/users/bo/activities", "")
	r.wantList("/activities", "new other old2 old1")
	// A former follower keeps the old activities but receives no new activities.
	r.OK("DELETE", "/users/bo/following/users/ana", "")
	r.postActivity("/users/ana/activities", "late")
	r.wantList("/users/bo/feed", "new old2 old1")
	r.wantList("/users/eve/feed", "late new old2 old1")
	// The feed is ordered by publication time, so a backdated activity does not appear first.
	r.OK("POST", "/users/ana/activities", `{"verb":"post","content":"ancient","published":5}`)
	r.wantList("/users/eve/feed", "late new old2 old1 ancient")
	r.OK("POST", "/users/bo/following/users/ana", "")
	r.wantList("/users/bo/feed", "late new old2 old1 ancient")
	// Entities other than users can follow a user, but they have no feed.
	r.OK("POST", "/things", `{"name":"t"}`)
	r.OK("POST", "/things/t/following/users/ana", "")
	r.postActivity("/users/ana/activities", "again")
	r.wantList("/users/eve/feed", "again late new old2 old1 ancient")
	// A single request can create a user and start following that user.
	made := r.OK("POST", "/users/eve/following/users", `{"username":"fay"}`).Entity()
	if made["username"] != "fay" {
		t.Errorf("created user = %v, want fay", made)
	}
	r.postActivity("/users/fay/activities", "hello")
	r.wantList("/users/eve/feed?limit=1", "hello")
}

func TestGroupMembersReceivePosts(t *testing.T) { runActivityTest(t, testGroupMembersReceivePosts) }

func testGroupMembersReceivePosts(t *testing.T, r *activityClient) {
	for _, name := range []string{"ana", "bo", "cy", "dee", "eve"} {
		r.user(name)
	}
	group := fmt.Sprint(r.OK("POST", "/groups", `{"path":"farm/north"}`).Entity()["uuid"])
	r.OK("POST", "/groups", `{"path":"farm"}`)
	for _, name := range []string{"ana", "bo", "cy"} {
		r.OK("POST", "/groups/farm/north/users/"+name, "")
	}
	r.OK("POST", "/users/dee/following/users/bo", "")
	r.OK("POST", "/users/dee/following/users/ana", "")
	r.OK("POST", "/users/bo/following/users/ana", "")
	a := r.OK("POST", "/groups/farm/north/activities", `{"actor":{"displayName":"North"},"verb":"post","content":"group"}`)
	if a.Fields["path"] != "/groups/"+group+"/activities" {
		t.Errorf("path %v", a.Fields["path"])
	}
	for _, path := range []string{"/groups/farm/north/activities", "/groups/farm/north/feed", "/users/ana/feed", "/users/bo/feed", "/users/cy/feed", "/activities"} {
		r.wantList(path, "group")
	}
	for _, path := range []string{"/groups/farm/activities", "/groups/farm/feed", "/users/dee/feed", "/users/eve/feed", "/users/ana/activities"} {
		r.wantList(path, "")
	}
	// A user's post within a group is delivered to the group members who follow that user.
	inside := r.OK("POST", "/group/farm/north/user/ana/activities", `{"verb":"post","content":"inside"}`)
	ana := fmt.Sprint(r.OK("GET", "/users/ana", "").Entity()["uuid"])
	if inside.Fields["path"] != "/groups/"+group+"/users/"+ana+"/activities" {
		t.Errorf("path %v", inside.Fields["path"])
	}
	r.wantList("/users/ana/activities", "inside")
	r.wantList("/groups/farm/north/users/ana/activities", "inside")
	r.wantList("/users/ana/feed", "inside group")
	r.wantList("/users/bo/feed", "inside group")
	r.wantList("/users/cy/feed", "group")
	r.wantList("/users/dee/feed", "")
	r.wantList("/groups/farm/north/feed", "group")
	r.wantList("/groups/farm/north/activities", "group")
	r.Fails("POST", "/groups/farm/north/users/dee/activities", `{"verb":"post"}`, 404, "service_resource_not_found")
	r.Fails("POST", "/groups/farm/north/users/nobody/activities", `{"verb":"post"}`, 404, "service_resource_not_found")
	r.Fails("GET", "/groups/farm/north/users/dee/activities", ``, 404, "service_resource_not_found")
	// A new member does not receive earlier activities.
	r.OK("POST", "/groups/farm/north/users/eve", "")
	r.wantList("/users/eve/feed", "")
	// An activity that is delivered twice appears in the feed only once.
	id := fmt.Sprint(inside.Entity()["uuid"])
	linked := r.OK("POST", "/groups/farm/north/activities/"+id, `{"ignored":true}`)
	if linked.Entity()["uuid"] != id || linked.Entity()["ignored"] != nil {
		t.Errorf("linked %s", linked.Body)
	}
	r.wantList("/groups/farm/north/activities", "inside group")
	r.wantList("/users/bo/feed", "inside group")
	r.wantList("/users/eve/feed", "inside")
	r.OK("POST", "/users/bo/activities/"+id, "")
	r.wantList("/users/dee/feed", "inside")
	r.wantList("/users/bo/activities", "inside")
	r.OK("POST", "/groups/farm/north/users/cy/activities/"+id, "")
	r.wantList("/users/cy/feed", "inside group")
	r.OK("POST", "/groups/farm/feed/"+id, "")
	r.wantList("/groups/farm/feed", "inside")
	r.wantList("/groups/farm/activities", "")
	r.wantList("/activities", "inside group")
}

func TestPostToFeedIsNotFannedOut(t *testing.T) { runActivityTest(t, testPostToFeedIsNotFannedOut) }

func testPostToFeedIsNotFannedOut(t *testing.T, r *activityClient) {
	r.user("ana")
	r.user("bo")
	r.OK("POST", "/users/bo/following/users/ana", "")
	r.OK("POST", "/groups", `{"path":"g"}`)
	r.OK("POST", "/groups/g/users/bo", "")
	r.postActivity("/users/ana/feed", "mine")
	r.postActivity("/groups/g/feed", "ours")
	r.postActivity("/activities", "nobody's")
	r.wantList("/users/ana/feed", "mine")
	r.wantList("/groups/g/feed", "ours")
	for _, path := range []string{"/users/ana/activities", "/users/bo/feed", "/groups/g/activities"} {
		r.wantList(path, "")
	}
	r.wantList("/activities", "nobody's ours mine")
}

func TestPostActivityArray(t *testing.T) { runActivityTest(t, testPostActivityArray) }

func testPostActivityArray(t *testing.T, r *activityClient) {
	r.user("ana")
	r.user("bo")
	r.OK("POST", "/users/bo/following/users/ana", "")
	a := r.OK("POST", "/users/ana/activities", `[{"verb":"post","content":"one"},{"content":"no verb"},{"verb":"post","content":"two"},{"verb":"post","actor":7}]`)
	if contents(a) != "one two" {
		t.Errorf("created %s", a.Body)
	}
	var body struct{ Errors []struct{ Index int } }
	if err := json.Unmarshal([]byte(a.Body), &body); err != nil || len(body.Errors) != 2 || body.Errors[0].Index != 1 || body.Errors[1].Index != 3 {
		t.Errorf("errors of %s, %v", a.Body, err)
	}
	r.wantList("/users/bo/feed", "two one")
	r.Fails("POST", "/users/ana/activities", `[1]`, 400, "illegal_argument")
	r.OK("POST", "/users/ana/activities", `[]`)
	a = r.OK("POST", "/activities", `[{"verb":"post","actor":{"displayName":"x"},"content":"three"},{"verb":"post"}]`)
	if contents(a) != "three" {
		t.Errorf("created %s", a.Body)
	}
}

func TestUpdateActivity(t *testing.T) { runActivityTest(t, testUpdateActivity) }

func testUpdateActivity(t *testing.T, r *activityClient) {
	r.user("ana")
	id := r.postActivity("/users/ana/activities", "first")
	r.postActivity("/users/ana/activities", "second")
	before := r.OK("GET", "/activities/"+id, "").Entity()
	for i, path := range []string{"/activities/", "/users/ana/activities/", "/users/ana/feed/"} {
		after := r.OK("PUT", path+id, fmt.Sprintf(`{"verb":"no","actor":{"uuid":"x"},"published":1,"content":null,"title":"t","generator":{"url":"g%d","x":null},"mood":"m%d"}`, i, i)).Entity()
		if after["verb"] != "post" || fmt.Sprint(after["actor"]) != fmt.Sprint(before["actor"]) || after["published"] != before["published"] || after["content"] != "first" || after["title"] != nil {
			t.Errorf("%s: %v", path, after)
		}
		if after["mood"] != fmt.Sprintf("m%d", i) || fmt.Sprint(after["generator"]) != fmt.Sprintf("map[url:g%d]", i) || apitest.Number(after["modified"]) <= apitest.Number(before["modified"]) {
			t.Errorf("%s: %v", path, after)
		}
	}
	r.wantList("/users/ana/feed", "second first")
	r.Fails("PUT", "/activities/"+id, `{"generator":{"uuid":"x"}}`, 400, "illegal_argument")
	r.Fails("PUT", "/users/ana/feed/0a070000-5e11-11e7-8000-0242ac110002", `{"a":1}`, 404, "service_resource_not_found")
	if n := len(r.OK("PUT", "/activities?ql=", `{"actor":{"x":1},"mass":true}`).Entities()); n != 2 {
		t.Errorf("updated %d entities, want 2", n)
	}
	r.OK("PUT", "/users/ana/activities?ql="+url.QueryEscape("content='first'"), `{"mass":false}`)
	if got := contents(r.OK("GET", "/activities?ql="+url.QueryEscape("mass=true"), "")); got != "second" {
		t.Errorf("mass update: %s", got)
	}
	r.Fails("PUT", "/users/ana/activities?ql="+url.QueryEscape("content='none'"), `{"a":1}`, 404, "service_resource_not_found")
	// PUT creates an activity with a client-chosen UUID.
	e := r.OK("PUT", "/activities/0a070000-5e11-11e7-8000-0242ac110002", `{"verb":"put","actor":{"displayName":"x"}}`).Entity()
	if e["published"] != e["created"] {
		t.Errorf("published %v, created %v", e["published"], e["created"])
	}
}

func TestDeleteActivity(t *testing.T) { runActivityTest(t, testDeleteActivity) }

func testDeleteActivity(t *testing.T, r *activityClient) {
	for _, name := range []string{"ana", "bo"} {
		r.user(name)
	}
	r.OK("POST", "/users/bo/following/users/ana", "")
	ids := map[string]string{}
	for i := range 6 {
		content := fmt.Sprintf("a%d", i)
		ids[content] = r.postActivity("/users/ana/activities", content)
	}
	deleted := r.OK("DELETE", "/users/bo/feed/"+ids["a5"], "")
	if contents(deleted) != "a5" {
		t.Errorf("deleted %s", deleted.Body)
	}
	r.Fails("DELETE", "/users/bo/feed/"+ids["a5"], "", 404, "service_resource_not_found")
	r.Fails("GET", "/users/bo/feed/"+ids["a5"], "", 404, "service_resource_not_found")
	r.wantList("/users/bo/feed", "a4 a3 a2 a1 a0")
	r.wantList("/users/ana/feed", "a5 a4 a3 a2 a1 a0")
	r.OK("DELETE", "/users/ana/activities/"+ids["a4"], "")
	r.wantList("/users/ana/activities", "a5 a3 a2 a1 a0")
	r.wantList("/users/ana/feed", "a5 a4 a3 a2 a1 a0")
	r.wantList("/activities", "a5 a4 a3 a2 a1 a0")
	r.OK("DELETE", "/activities/"+ids["a3"], "")
	r.wantList("/users/ana/activities", "a5 a2 a1 a0")
	r.wantList("/users/ana/feed", "a5 a4 a2 a1 a0")
	r.wantList("/users/bo/feed", "a4 a2 a1 a0")
	some := r.OK("DELETE", "/users/bo/feed?limit=2&ql="+url.QueryEscape("order by content"), "")
	if contents(some) != "a0 a1" {
		t.Errorf("deleted %s", some.Body)
	}
	r.wantList("/users/bo/feed", "a4 a2")
	if none := r.OK("DELETE", "/users/bo/feed?ql="+url.QueryEscape("content = 'x'"), ""); len(none.Entities()) != 0 {
		t.Errorf("deleted %s", none.Body)
	}
	r.OK("DELETE", "/activities?ql="+url.QueryEscape("content='a2'"), "")
	r.wantList("/users/bo/feed", "a4")
	// Deleting a user removes the user's lists and follower connections, but not the activities
	// that the user posted.
	bo := r.OK("DELETE", "/users/bo", "").Entity()["uuid"]
	r.Fails("GET", fmt.Sprintf("/users/%v/feed", bo), "", 404, "service_resource_not_found")
	r.user("bo")
	r.wantList("/users/bo/feed", "")
	r.user("cy")
	r.OK("POST", "/users/cy/following/users/ana", "")
	r.OK("DELETE", "/users/ana", "")
	r.wantList("/users/cy/feed", "")
	r.wantList("/activities", "a5 a4 a1 a0")
	r.as(r.Admin).OK("POST", "/groups", `{"path":"g"}`)
	r.postActivity("/groups/g/activities", "ours")
	r.OK("DELETE", "/groups/g", "")
	r.wantList("/activities?limit=1", "ours")
	job := r.as(r.Admin).Request("POST", "/activities/_clear", "")
	r.as(r.Admin).Await(fmt.Sprintf("/activities/_clear/%v", job.Fields["jobId"]), "COMPLETE")
	r.wantList("/users/cy/feed", "")
}

// TestPostsAreIdempotent verifies that retrying a post with the same idempotency key does not
// create a second activity.
func TestPostsAreIdempotent(t *testing.T) { runActivityTest(t, testPostsAreIdempotent) }

func testPostsAreIdempotent(t *testing.T, r *activityClient) {
	r.user("ana")
	r.user("bo")
	r.OK("POST", "/users/bo/following/users/ana", "")
	const body = `[{"verb":"post","content":"a"},{"verb":"post","content":"b"}]`
	var first string
	for range 3 {
		status, _, text := r.Exchange("POST", r.App+"/users/ana/activities?sync=true", body, "Idempotency-Key", "k1")
		if status != 200 {
			t.Fatalf("%d %s", status, text)
		}
		var resp struct{ Entities []struct{ UUID string } }
		if err := json.Unmarshal([]byte(text), &resp); err != nil || len(resp.Entities) != 2 {
			t.Fatalf("%s: %v", text, err)
		}
		if first == "" {
			first = resp.Entities[0].UUID
		} else if first != resp.Entities[0].UUID {
			t.Errorf("another activity: %s", text)
		}
	}
	r.wantList("/users/bo/feed", "b a")
	r.wantList("/activities", "b a")
	if a := r.OK("GET", "/counters?counter=application.collection.activities", ""); !strings.Contains(a.Body, `"values":[{"timestamp":1,"value":2}]`) {
		t.Errorf("activities are counted as %s", a.Body)
	}
}

// TestSyncWaitsForDelivery verifies that with sync=true, every node responds only after all
// followers have received the activities, even if a background task delivers them.
func TestSyncWaitsForDelivery(t *testing.T) { runActivityTest(t, testSyncWaitsForDelivery) }

func testSyncWaitsForDelivery(t *testing.T, r *activityClient) {
	// With this many posts and followers, delivery does not fit in one command and needs a
	// background task.
	const followers, posts = 130, 2
	r.user("ana")
	var users []string
	for i := range followers {
		users = append(users, fmt.Sprintf(`{"username":"f%d"}`, i))
	}
	r.OK("POST", "/users", "["+strings.Join(users, ",")+"]")
	for i := range followers {
		r.OK("POST", fmt.Sprintf("/users/f%d/following/users/ana", i), "")
	}
	for round := 1; round <= 3; round++ {
		r.OK("POST", "/users/ana/activities?sync=true", `[{"verb":"post","content":"a"},{"verb":"post","content":"b"}]`)
		// Activities are delivered to the followers in order, so it is enough to check the first,
		// middle and last follower.
		for _, i := range []int{0, followers / 2, followers - 1} {
			if got := len(r.OK("GET", fmt.Sprintf("/users/f%d/feed?limit=100", i), "").Entities()); got != posts*round {
				t.Errorf("after round %d, follower %d has %d activities, want %d", round, i, got, posts*round)
			}
		}
	}
}

func TestActorCopiesAreLimited(t *testing.T) { runActivityTest(t, testActorCopiesAreLimited) }

func testActorCopiesAreLimited(t *testing.T, r *activityClient) {
	picture := strings.Repeat("x", 256<<10)
	r.OK("POST", "/users", `{"username":"ana","picture":"`+picture+`"}`)
	const activity = `{"verb":"post","content":"x"}`
	a := r.Request("POST", "/users/ana/activities", "["+strings.Repeat(activity+",", 70)+activity+"]")
	if a.Status != 413 || !strings.Contains(a.Body, "send fewer entities") {
		t.Errorf("large array: %d %.200s", a.Status, a.Body)
	}
	r.wantList("/users/ana/activities", "")
	if a := r.OK("POST", "/users/ana/activities", "["+activity+"]"); !strings.Contains(a.Body, picture) {
		t.Error("actor lacks the picture")
	}
}
