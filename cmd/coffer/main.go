// Coffer makes encrypted backups of a machine. Package [cli] implements it.
package main

import "coffer/cli"

func main() { cli.Main() }
