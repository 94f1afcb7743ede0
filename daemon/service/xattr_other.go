//go:build !linux

package service

func hidesTrusted() bool { return false }
