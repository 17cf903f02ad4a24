// An application that takes its configuration from curia, registers there, and finds its instances.

package example;

import java.net.URI;
import java.util.List;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Shows over HTTP what Spring has read from the agent. */
@SpringBootApplication
@RestController
public class Shop {
  private final Environment environment;
  private final DiscoveryClient discovery;

  Shop(Environment environment, DiscoveryClient discovery) {
    this.environment = environment;
    this.discovery = discovery;
  }

  /** Runs until the process is signalled. */
  public static void main(String[] arguments) {
    SpringApplication.run(Shop.class, arguments);
  }

  @GetMapping("/greeting")
  String greeting() {
    return environment.getRequiredProperty("greeting");
  }

  @GetMapping("/instances")
  List<URI> instances() {
    return discovery.getInstances("shop").stream().map(ServiceInstance::getUri).toList();
  }
}
