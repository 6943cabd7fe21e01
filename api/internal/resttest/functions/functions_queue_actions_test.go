package resttest_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/storage/waittest"
)

func TestScheduledActionIsRetriedWithTheSameID(t *testing.T) {
	s := newQueueShop(t, `
export const flaky = action(async ctx => {
  if (await ctx.app.call('firstAttempt', ctx.id)) throw new Error('first attempt')
  await ctx.schedule(note, {name: 'done'})
})
export const firstAttempt = mutation(async (ctx, id) => {
  const attempts = ctx.collection('attempts')
  return !(await attempts.get('id-' + id)) && !!(await attempts.create({name: 'id-' + id}))
})
export const decline = action(() => { throw new Rejection('no') })`, nil)
	s.OK(s.eval("write", "await ctx.schedule(flaky, {}); await ctx.schedule(decline, {})"))
	s.waitForQueue(0)
	s.hasNotes(`["done"]`)
	s.returns("1", s.eval("read", "return (await c('attempts').find`select *`.all()).length"))
}

func TestSlowActionDelaysNoOtherCall(t *testing.T) {
	s := newQueueShop(t, "export const slow = action(() => new Promise(resolve => setTimeout(resolve, 280_000)))", nil)
	s.OK(s.eval("write", "await ctx.schedule(slow, {})"))
	for i := range 3 {
		s.OK(functionCall(s.user, "later", fmt.Sprintf(`{"name": "n%d"}`, i)))
	}
	waittest.Until(t, "only the action to remain", func() bool { return len(s.queued("")) == 1 })
	s.hasNotes(`["n0","n1","n2"]`)
}
