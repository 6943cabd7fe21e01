package workload

import "testing"

func TestMismatchedResponsesAreDetected(t *testing.T) {
	s := shape{limit: 10}
	for _, tc := range []struct {
		rows  int
		more  bool
		next  bool
		q     requestSpec
		body  string
		wrong bool
	}{
		{rows: 10, more: true},
		{rows: 11, wrong: true},
		{rows: 9, more: true, wrong: true},
		{rows: 9, q: requestSpec{minRows: 10}, wrong: true},
		{rows: 0, next: true, q: requestSpec{minRows: 10}},
		{rows: 2, q: requestSpec{mustContain: "x"}, body: "x", wrong: true},
		{rows: 2, q: requestSpec{mustContain: "x"}, body: "x x"},
	} {
		a := &queryWorker{shape: s, current: tc.q, rows: tc.rows, more: tc.more}
		if err := a.check([]byte(tc.body), tc.next); (err != nil) != tc.wrong {
			t.Errorf("%+v: %v", tc, err)
		}
	}
}
