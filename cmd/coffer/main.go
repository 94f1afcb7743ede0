// Coffer makes encrypted backups of a machine. Package [cli] implements it.
package main

import "coffer/app/cli"

func main() { cli.Main() }
