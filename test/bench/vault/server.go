//go:build linux

package main

import (
	"context"
	"net"
	"os"
	"path/filepath"

	"coffer/hsm"
	"coffer/internal/collector"
	"coffer/internal/durable"
	"coffer/test/testvault"
	"coffer/vault/node"
)

const codeFile = "code"

// serve runs one server. keys is "hsm" or "memory".
func serve(dir, address, keys string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var token node.Token = testvault.InMemory{}
	if keys == "hsm" {
		c := hsm.Config{Module: "/usr/lib/softhsm/libsofthsm2.so", TokenLabel: "bench",
			TokenFile: filepath.Join(dir, "token"), RunDir: dir}
		c.PIN = hsm.PIN("a PIN for one run")
		if err := hsm.Provision(c); err != nil {
			return err
		}
		c.PIN = hsm.PIN("a PIN for one run")
		t, err := hsm.Open(c)
		if err != nil {
			return err
		}
		token = t
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}

	loaded := collector.TuneVault()
	n, err := node.New(node.Config{
		Dir: dir, Listener: l, Certificate: testvault.NewCertificate(), Token: token,
	})
	if err != nil {
		return err
	}
	loaded(n.Accounts())

	if err := durable.WriteFile(filepath.Join(dir, codeFile), []byte(n.NewPairingCode().String()), 0o600); err != nil {
		return err
	}
	return n.Run(context.Background())
}
