package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestActivitiesOfDeletedUserLeaveFeeds(t *testing.T) {
	w := newRestoreEnv(t)
	for app, tc := range map[string]struct {
		posts    int
		deletion string
	}{
		"single": {1, "DELETE /users/ana"},
		"query":  {400, "DELETE /users?ql=username%3D'ana'"},
	} {
		w.NewApp(app)
		w.run(app, `POST /users [{"username":"bo"},{"username":"ana","email":"ana@example.org"},{"username":"cy"}]`,
			"POST /users/bo/following/users/ana", "POST /users/cy/following/users/ana",
			`POST /users/ana/activities?sync=true [{"verb":"post"}`+strings.Repeat(`,{"verb":"post"}`, tc.posts-1)+"]")
		// Ana cannot retract Bo's activity by publishing it.
		shared := envFor(w.TransferEnv, app, "POST", "/users/bo/activities", `{"verb":"post"}`)
		w.run(app, "POST /users/ana/activities/"+shared, tc.deletion)
		for _, user := range []string{"bo", "cy"} {
			waittest.Until(t, "a feed with only Bo's activity", func() bool {
				feed := w.send(app, "GET /users/"+user+"/feed").Entities()
				return len(feed) == 1 && feed[0]["uuid"] == shared
			})
		}
		all := w.send(app, "GET /activities?limit=1000")
		if len(all.Entities()) != tc.posts+1 || strings.Contains(all.Body, "ana@") || !strings.Contains(all.Body, `"username":"bo"`) {
			t.Errorf("%s: want all activities, without Ana's address: %.500s", app, all.Body)
		}
	}
}
