package query

import (
	"testing"

	"github.com/trellisdb/trellis/storage"
)

// BenchmarkInheritedRule compares "readable" with the same rule expanded by hand and with no rule,
// for 20,000 posts in 10,000 rooms. The newest 10,000 posts are hidden.
func BenchmarkInheritedRule(b *testing.B) {
	const rooms = 10_000
	c := newChat(newFixture(b))
	c.commit(func(batch *storage.Batch) {
		for i := range rooms {
			c.rooms.add(batch, roomID(i), 1, 1, `{"owner":"`+inQuiet.User.String()+`"}`)
			if i < 20 {
				c.join(batch, inFive, i)
			}
			if i < rooms/2 {
				c.join(batch, inTenth, i)
			}
		}
		for i := range rooms {
			c.posts.insert(batch, `{"room":%q}`, roomID(i%20))
		}
		for i := range rooms {
			c.posts.insert(batch, `{"room":%q}`, roomID(rooms/2+i/2))
		}
	})
	const roomRule = "owner = ${user} or uuid in (select room from memberships where member = ${user})"
	c.rooms.setRule(roomRule)
	for _, page := range []struct {
		name   string
		viewer Viewer
		text   string
	}{{"oneParent", inFive, "room = " + roomID(0).String()}, {"20Parents", inFive, ""}, {"5000Parents", inTenth, ""}} {
		for _, r := range [][2]string{{"none", ""}, {"byHand", "room in (select uuid from rooms where " + roomRule + ")"}, {"readable", "readable(room)"}} {
			c.posts.setRule(r[1])
			req := c.request(page.viewer, page.text)
			b.Run(page.name+"/"+r[0], func(b *testing.B) {
				for b.Loop() {
					if _, err := c.page(&req); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
