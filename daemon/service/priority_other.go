//go:build !linux

package service

import "context"

func (*service) adjustPriority(context.Context) {}
