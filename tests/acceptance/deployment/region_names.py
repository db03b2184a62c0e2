"""The regions of an installation that has several."""

NEAR, FAR, LATER = "eu-central-1", "us-west-2", "ap-south-1"
