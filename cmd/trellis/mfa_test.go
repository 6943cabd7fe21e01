package main

import (
	"io"
	"testing"
	"time"

	"github.com/pquerna/otp/totp"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestCommandsNeedTheSuperusersSecondFactor(t *testing.T) {
	w := apitest.NewWorld(t)
	const path = "/management/users/me/_mfa"
	secret := w.OK(apitest.Call{Method: "POST", Path: path, Token: w.Super, Body: apitest.Object{"password": apitest.SuperuserPassword}}).Str("data", "secret")
	code, err := totp.GenerateCode(secret, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	recovery := w.OK(apitest.Call{Method: "PUT", Path: path, Token: w.Super, Body: apitest.Object{"mfa_code": code}}).Str("recovery_codes", 0)
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", apitest.SuperuserPassword)
	for i, c := range []struct {
		code string
		ok   bool
	}{{"", false}, {recovery, true}, {recovery, false}} {
		t.Setenv("TRELLIS_MFA_CODE", c.code)
		cmd := newRoot()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs([]string{"audit", "--url", w.URL, "--superuser", apitest.SuperuserName})
		if err := cmd.Execute(); (err == nil) != c.ok {
			t.Errorf("attempt %d: got error %v, want success = %v", i, err, c.ok)
		}
	}
}
