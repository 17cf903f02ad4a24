# The configuration of curia-snapshot.service. `curia snapshot agent -help` describes the settings.
# Without a destination, archives go to /var/lib/curia-snapshot, and are lost with this machine.
snapshot_agent {
  # token = "A TOKEN WITH THE SNAPSHOT AGENT'S POLICY"
  # snapshot { interval = "1h", retain = 30 }
  # aws_storage { s3_bucket = "backups", s3_region = "us-east-1" }
}
