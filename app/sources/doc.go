// Package sources decides what is backed up, and runs the backups that the user asks for.
//
// A source is a folder, a bucket or the output of a command. The settings call all of them folders, and so do most
// names here. [Add], [Remove] and [Exclude] change the settings, while [Backup] hands its work to the service if that is
// running. Other features use [Select] and [Lookup] to find the sources that the user's paths refer to.
package sources
