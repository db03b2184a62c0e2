# Reads an object with a profile that names a role.
export CPL_AWS_AUTODETECT_EC2=NO AWS_S3_ENDPOINT=$S3_ADDRESS AWS_HTTPS=NO AWS_VIRTUAL_HOSTING=FALSE
export AWS_STS_ENDPOINT=${AWS_ENDPOINT_URL_STS#http://} AWS_STS_REGION=$AWS_DEFAULT_REGION AWS_PROFILE=maps
unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_CONFIG_FILE
mkdir .aws
printf '[alice]\naws_access_key_id = %s\naws_secret_access_key = %s\n' "$KEY_ID" "$SECRET" >.aws/credentials
printf '[profile maps]\nrole_arn = %s\nsource_profile = alice\n' "$ROLE" >.aws/config
gdal vsi copy /vsis3/maps/legend legend
test "$(cat legend)" = river
