//go:build linux

package main

import (
	"github.com/spf13/cobra"

	httpserve "coffer/internal/serve"
)

func (a *app) probe() *cobra.Command {
	return &cobra.Command{
		Use:   "probe",
		Short: "Exit with status 0 if this server is ready",
		Long: `Send the readiness probe to this server's port, and exit with status 0 if it succeeds. Unlike "status",
this ignores the other servers. It is the health check of the container image, which has no curl.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := readSettings(a.dir)
			if err != nil {
				return withSudoHint(err)
			}
			const useTLS = true
			return withHint(httpserve.Probe(cmd.Context(), s.Listen, useTLS), "see: coffer-vault status")
		},
	}
}
