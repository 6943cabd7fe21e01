package data_test

import (
	"testing"
)

func TestUserRepeatsProtectedTimeInAnotherForm(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/calls/_settings", `{"schema":{"properties":{"a":{"format":"date-time"},"b":{"format":"date-time"}}},
		"readOnly":["a"],"defaults":{"a":"2027-02-01T10:00:00+02:00"},"stamp":{"b":"2027-02-01T10:00:00+02:00"}}`)
	const stored = `{"a":"2027-02-01T08:00:00.000Z","b":"2027-02-01T08:00:00.000Z"}`
	for _, body := range []string{`{}`, stored, `{"a":"2027-02-01T10:00:00+02:00","b":"2027-02-01T03:00:00-05:00"}`} {
		ana.WantProps(ana.OK("POST", "/calls", body).Entity(), stored)
	}
	ana.Fails("POST", "/calls", `{"a":"2027-02-01T10:00:00Z"}`, 401, "unauthorized")
	ana.Fails("POST", "/calls", `{"b":"2027-02-01T10:00:00Z"}`, 401, "unauthorized")
}
