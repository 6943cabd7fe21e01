package functions_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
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
	s.OK(s.Eval("write", "await ctx.schedule(flaky, {}); await ctx.schedule(decline, {})"))
	s.WaitForQueue(0)
	wantNotes(s, `["done"]`)
	s.Returns("1", s.Eval("read", "return (await c('attempts').find`select *`.all()).length"))
}

func TestSlowActionDelaysNoOtherCall(t *testing.T) {
	s := newQueueShop(t, "export const slow = action(() => new Promise(resolve => setTimeout(resolve, 280_000)))", nil)
	s.OK(s.Eval("write", "await ctx.schedule(slow, {})"))
	for i := range 3 {
		s.OK(resttest.FunctionCall(s.LeeToken, "later", fmt.Sprintf(`{"name": "n%d"}`, i)))
	}
	waittest.Until(t, "only the action to remain", func() bool { return len(s.Queued("")) == 1 })
	wantNotes(s, `["n0","n1","n2"]`)
}
