// Package apptest runs operations in the test's own process, with a scripted [User] in place of a front end:
//
//	m, _, _ := apptest.SetUp(t)
//	answers := apptest.Answers{"Check your backups": apptest.Pick("Quick check")}
//	apptest.CheckHeadline(t, m.Press(nil, answers, action.Check), "Nothing is missing from your backups.")
//
// It changes the environment of the process, so its tests cannot run in parallel, and it imports all features, so only
// external tests (package x_test) can use it. To test commands instead, use test/clitest.
package apptest
