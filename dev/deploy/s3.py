"""A local S3 server with the bucket `shop-backups`."""

from machine import Machine


def serve(machine: Machine) -> str:
    """Starts it, and returns the lines of an environment file for its clients."""
    machine.run("mkdir -p /data/s3/shop-backups")
    machine.daemon(f"rclone serve s3 --auth-key test,open --addr {machine.address}:9000 /data/s3")
    machine.until(f"curl -s {machine.address}:9000")
    return (
        f"AWS_ENDPOINT_URL=http://{machine.address}:9000\n"
        "AWS_REGION=eu-west-1\nAWS_ACCESS_KEY_ID=test\nAWS_SECRET_ACCESS_KEY=open\n"
    )
