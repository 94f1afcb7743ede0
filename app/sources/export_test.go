package sources

var ReportBackups = reportBackups
