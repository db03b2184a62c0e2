import software.amazon.awssdk.services.resourcegroupstaggingapi.ResourceGroupsTaggingApiClient;
import software.amazon.awssdk.services.resourcegroupstaggingapi.model.GetResourcesRequest;
import software.amazon.awssdk.services.resourcegroupstaggingapi.model.InvalidParameterException;
import software.amazon.awssdk.services.resourcegroupstaggingapi.model.TagFilter;

/** The AWS SDK for Java, which sends GetResources as CBOR, prints the keys of a team page by page, and then a refusal. */
public class Tagging {
  public static void main(String[] arguments) {
    try (var client = ResourceGroupsTaggingApiClient.create()) {
      var team = TagFilter.builder().key("team").values("red").build();
      var request = GetResourcesRequest.builder().tagFilters(team).resourcesPerPage(1).build();
      for (var page : client.getResourcesPaginator(request)) {
        var type = page.sdkHttpResponse().firstMatchingHeader("Content-Type").orElseThrow();
        for (var key : page.resourceTagMappingList()) {
          System.out.println("key: " + key.resourceARN() + " " + key.tags().get(0).value() + " " + type);
        }
      }
      try {
        client.getResources(invalid -> invalid.resourcesPerPage(5000));
      } catch (InvalidParameterException error) {
        System.out.println("refused: " + error.awsErrorDetails().errorMessage());
      }
    }
  }
}
