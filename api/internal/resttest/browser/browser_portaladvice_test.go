//go:build browser

package browser_test

import (
	"strings"
	"testing"
)

func TestBrowserPortalAddsAdvisedIndex(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	const settings = managedApp + "/notes/_settings"
	m.call("PUT", settings, `{"fields":["owner","a"]}`)
	for range 6 {
		m.call("POST", managedApp+"/notes", "["+strings.Repeat(`{"a":1,"b":2},`, 249)+"{}]")
	}
	m.call("GET", managedApp+"/notes?strict=true&ql=order+by+a,b", "")
	m.openPage("advice")
	m.see(`//button[.="Add index"]`)
	m.call("PUT", settings, `{"indexes":[["owner","a"]],"immutable":["a"]}`) // The click must keep this change.
	m.click("Add index")
	m.await(settings, `"properties":["a","b"]`, `"properties":["owner","a"]`, `"immutable":["a"]`, `owner = ${user}`)
	m.await(managedSettings+"/advice", `"data":[]`)
	m.click("Refresh")
	m.see(`//h3[.="No inefficient queries"]`)

	m.open("#" + managedApp + "/data/notes?ql=order+by+b")
	m.see(`//label[contains(., "Plan")]/input`)
	m.run(`document.querySelector('[title="Show how the query is executed"] input').click()`)
	m.click("Add index")
	m.await(settings, `"properties":["owner","b"]`)
}
